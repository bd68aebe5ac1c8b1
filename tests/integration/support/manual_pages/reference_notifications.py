"""For docs/reference/notifications.md. See manual_numbers.py."""

NUMBERS = {
    "A run is still active": "NL_NOTIFY_FAILING_MS",
    "automatic backups have failed for": "health_report.c:FAILING_MS",
    "A message names up to": "NL_NOTIFY_NAMES_MAX",
    "A Slack target gets at most": ("notify_groups.c:BURST", "notify_groups.c:REFILL_MS"),
    "lost agents and the first": "NL_NOTIFY_NAMES_MAX",
    "The task times out after": "notify/job.c:TIMEOUT_MS",
    "failed attempt starts at about":
        ("notify/post.c:BACKOFF_MIN_MS", "notify/post.c:BACKOFF_MAX_MS", "NL_NOTIFY_WAIT_MAX_MS"),
    "Marked as failed after": "NL_NOTIFY_REJECTIONS_MAX",
    "or CA certificate has":
        (r"server/node/health_report.c: REMINDERS\[\] = .\d+, \d+, (\d+) [day]",
         r"server/node/health_report.c: REMINDERS\[\] = .\d+, (\d+) [day]",
         r"server/node/health_report.c: REMINDERS\[\] = .(\d+) [day]"),
}
