nl_pytest(released FILES test_released.py test_restore.py LABELS integration release_only)
# It builds each released commit first.
nl_pytest(released_upgrade FILES test_upgrade.py test_upgrade_streams.py test_agent_upgrade.py
    test_older_nodes.py test_older_shell.py test_older_work.py test_outdated_agents.py
    test_older_copy.py test_unsupported_upgrade.py
    test_stored_mistakes.py
    PARTS 3 TIMEOUT 2400 LABELS integration release_only)
add_subdirectory(differential)
