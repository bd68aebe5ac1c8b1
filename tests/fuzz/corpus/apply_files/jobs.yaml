jobs:
  - name: disk-usage
    about: Show the size of a directory
    parameters:
      - name: dir
        default: /var/log
    argv: [du, -sh, '{dir}']
    timeout_ms: 5m

  - name: restart-nginx
    about: Restart nginx
    selection: '@web'
    argv: [systemctl, restart, nginx]
    timeout_ms: 1m

  - name: log-failure
    about: Write a notification to the host's system log
    cmd: logger -t nodelink "$NODELINK_EVENT_TEXT"
