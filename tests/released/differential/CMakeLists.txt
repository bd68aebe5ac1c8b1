# It builds the releases first.
nl_pytest(released_differential FILES test_comparison.py test_differential.py
    TIMEOUT 1200 LABELS integration release_only)
