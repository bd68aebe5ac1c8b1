"""Creates CAs and certificates with the openssl command."""

import datetime
import os
import pathlib
import subprocess

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization


def openssl(*args):
    subprocess.run(["openssl", *map(str, args)], check=True, capture_output=True)


def make_ca(directory, name):
    base = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    files = ["-keyout", directory / f"{name}.key", "-out", directory / f"{name}.pem"]
    usage = ["-addext", "keyUsage=critical,keyCertSign,cRLSign"]  # Python 3.13 asks for it
    openssl(*base, "-days", "2", "-subj", f"/CN=nodelink {name}", *usage, *files)


def make_cert(directory, name, ca="ca", names="IP:127.0.0.1,DNS:localhost", days=2):
    """Replaces NAME.pem and NAME.key as a careful operator does, each at once."""
    new, request, ext = (directory / f"{name}.{s}" for s in ("new", "csr", "ext"))
    base = ["req", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    openssl(*base, "-subj", f"/CN={name}", "-keyout", f"{new}.key", "-out", request)
    ext.write_text(f"subjectAltName={names}\n")
    signer = ["-CA", directory / f"{ca}.pem", "-CAkey", directory / f"{ca}.key", "-CAcreateserial"]
    openssl("x509", "-req", "-in", request, *signer, "-days", days, "-extfile", ext, "-out", new)
    os.rename(f"{new}.key", directory / f"{name}.key")
    os.rename(new, directory / f"{name}.pem")


def backdate(pem: pathlib.Path, ca_key: pathlib.Path) -> None:
    """Makes a certificate expire yesterday. OpenSSL 3.5 refuses `-days -1`."""
    old = x509.load_pem_x509_certificate(pem.read_bytes())
    now, day = datetime.datetime.now(datetime.timezone.utc), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(old.issuer, old.subject, old.public_key(), old.serial_number,
                                      extensions=list(old.extensions))
    new = builder.not_valid_before(now - 2 * day).not_valid_after(now - day).sign(
        serialization.load_pem_private_key(ca_key.read_bytes(), None), hashes.SHA256())
    pem.write_bytes(new.public_bytes(serialization.Encoding.PEM))
