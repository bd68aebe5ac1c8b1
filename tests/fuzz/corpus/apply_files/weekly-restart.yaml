schedules:
  - name: weekly-restart
    cron: '30 4 * * 0'
    selection: '@web'
    owner: bob
    paused: true
    spec:
      job: restart-nginx
    batches: [1, 25%]
    stop_after: 1
    verify:
      cmd: systemctl is-active nginx
    notify: {targets: [syslog]}
