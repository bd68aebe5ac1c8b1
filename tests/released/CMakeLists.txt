nl_pytest(released FILES test_released.py test_restore.py LABELS integration release_only)
# It builds each released commit first.
nl_pytest(released_upgrade FILES test_upgrade.py test_upgrade_login.py test_upgrade_streams.py
    test_upgrade_agents.py test_upgrade_definitions.py test_upgrade_recovery.py test_upgrade_when.py
    test_upgrade_rules.py test_upgrade_rollouts.py test_upgrade_certificates.py test_job_selector.py
    test_upgrade_secrets.py test_upgrade_members.py
    PARTS 3 TIMEOUT 2400 LABELS integration release_only)
add_subdirectory(differential)
