"""For docs/guides/single-sign-on.md."""

import manual_steps as steps
from manual_rules import Rule

RULES = [
    Rule(r"user invite --sso", after=steps.accept_jwts),
    Rule(r"eyJ\.\.\.", alone=True, fill={r"eyJ\.\.\.": steps.sso_token}, repeat=True,
         shows="ann@example.org"),
]
