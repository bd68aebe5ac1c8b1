"""The result format that every checker returns."""

EXAMPLES = 10
UNKNOWN = "unknown"


def verdict(problems, unknowns=(), **counts):
    """Builds a checker's result. It is invalid if there are `problems`, and otherwise unknown if
    there are `unknowns` (cases that the checker could not decide)."""
    result = {"valid": False if problems else UNKNOWN if unknowns else True, **counts}
    if problems:
        result["problem_count"] = len(problems)
        result["problems"] = problems[:EXAMPLES]
    if unknowns:
        result["unknown_count"] = len(unknowns)
        result["unknowns"] = list(unknowns)[:EXAMPLES]
    return result
