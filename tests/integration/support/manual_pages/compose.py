from manual_rules import Rule

REASON = "needs an engine with the images; test_docker_compose.py runs it and checks its output"
RULES = [
    Rule(r"docker compose ", reason=REASON),
    Rule(r"", language="text", reason=REASON),
]
