import os
import pathlib
import sys

HERE = pathlib.Path(__file__).resolve().parent
for folder in (HERE, HERE.parent, HERE.parent / "integration/support"):
    sys.path.insert(0, str(folder))
os.environ.setdefault("NL_SLOW", "3")  # as in tests/integration/conftest.py

import assertions  # noqa: E402

assertions.show_values()
