targets:
  - name: syslog
    kind: job
    job: log-failure
    selection: '@databases'

  # A Slack URL is a secret. Take it from the environment, and keep it out of git.
  # - name: chat
  #   kind: slack
  #   url_env: SLACK_WEBHOOK_URL
