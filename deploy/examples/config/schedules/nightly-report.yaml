schedules:
  - name: nightly-report
    cron: '0 2 * * *'
    timezone: Europe/Berlin
    selection: '@databases'
    spec:
      script: |
        #!/bin/bash
        set -euo pipefail
        df -h /
        uptime
      timeout_ms: 10m
    notify: {targets: [syslog], after: 2}
