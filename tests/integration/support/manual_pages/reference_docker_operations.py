"""For docs/reference/docker-operations.md. See manual_numbers.py."""

NUMBERS = {
    "but must answer within": "docker/driver.c:LOGIN_MS",
}
