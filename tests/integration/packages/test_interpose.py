"""The programs export the libc overrides that their shared libraries must call."""

import subprocess

import pytest
from harness import BIN
from libc_overrides import OVERRIDES

OPENSSL_OVERRIDES = {"BIO_new_bio_pair", "PEM_read_bio_X509_AUX", "SSL_read"}


# The agent needs fewer exports: gRPC is linked into it, and only libmicrohttpd is loaded at run
# time.
@pytest.mark.parametrize("program, needed",
                         [("nodelinkd", OVERRIDES | OPENSSL_OVERRIDES),
                          ("nodelink-agent", {"epoll_wait"})])
def test_overrides_are_exported(program, needed):
    symbols = subprocess.check_output(["nm", "-D", "--defined-only", BIN / program], text=True)
    assert needed <= set(symbols.split())
