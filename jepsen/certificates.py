"""Creates a certificate for each host. `nodelink cert` backdates certificates, so they stay valid
when a fault sets a clock back."""

import pathlib
import ssl
import subprocess

import grpc

from harness import BIN


class Certificates:
    def __init__(self, directory: pathlib.Path) -> None:
        self.directory = directory
        self._cert("init", ".")

    def _cert(self, *args: str) -> None:
        subprocess.check_output([BIN / "nodelink", "cert", *args], cwd=self.directory)

    def make(self, name: str, address: str, host: str) -> None:
        self._cert("issue", name, address, host)

    def _files(self, name: str) -> list[pathlib.Path]:
        return [self.directory / f for f in ("ca.pem", f"{name}.pem", f"{name}.key")]

    def settings(self, name: str) -> dict[str, str]:
        """Returns the TLS settings for this host, which are the same for nodes and agents."""
        keys = ("tls-ca-file", "tls-cert-file", "tls-key-file")
        return {k: str(f) for k, f in zip(keys, self._files(name))}

    # ---- client credentials

    def credentials(self, name: str) -> grpc.ChannelCredentials:
        ca, certificate, key = (f.read_bytes() for f in self._files(name))
        return grpc.ssl_channel_credentials(ca, key, certificate)

    def context(self, name: str) -> ssl.SSLContext:
        """For HTTP."""
        ca, certificate, key = self._files(name)
        context = ssl.create_default_context(cafile=str(ca))
        context.load_cert_chain(certificate, key)
        return context
