"""For docs/reference/secrets.md."""

NUMBERS = {"A parameter's value can have at most": "saved_job.c:SEALED_VALUE_MAX"}
