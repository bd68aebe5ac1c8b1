"""An identity provider's keys, which sign JWTs for tests."""

import base64
import json
import time

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature


def b64(data):
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Provider:
    """A fake identity provider that rotates its signing key and publishes the newest one."""

    def __init__(self, folder):
        self.file = folder / "jwks.json"
        self.n = 0
        self.rotate()

    def rotate(self):
        self.n += 1
        self.key = ec.generate_private_key(ec.SECP256R1())
        point = self.key.public_key().public_numbers()
        x, y = (b64(v.to_bytes(32, "big")) for v in (point.x, point.y))
        key = {"kty": "EC", "kid": str(self.n), "crv": "P-256", "x": x, "y": y}
        fresh = self.file.with_suffix(".new")
        fresh.write_text(json.dumps({"keys": [key]}))
        fresh.rename(self.file)

    def token(self, user="ann", lives=600, **claims):
        head = {"alg": "ES256", "kid": str(self.n)}
        body = {"iss": "https://id", "aud": "nodelink", "exp": time.time() + lives, "email": user}
        if user is ...:  # user=... omits the email claim
            del body["email"]
        parts = [b64(json.dumps(part).encode()) for part in (head, dict(body, **claims))]
        signature = self.key.sign(".".join(parts).encode(), ec.ECDSA(hashes.SHA256()))
        r, s = decode_dss_signature(signature)
        return ".".join([*parts, b64(r.to_bytes(32, "big") + s.to_bytes(32, "big"))])
