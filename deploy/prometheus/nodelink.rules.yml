# Alerts for nodelink clusters. The `job` label separates clusters: name the scrape job of a
# cluster's nodes nodelink or nodelink-cluster-NAME. Each runbook_url names a section of the
# installed manual. docs/guides/monitoring.md shows how to point them at your own web server.
groups:
  - name: nodelink
    rules:
      - alert: NodelinkNodeDown
        expr: up{job=~"nodelink|nodelink-cluster-.+"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Node {{ $labels.instance }} is not responding"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"

      - alert: NodelinkNoLeader
        expr: |
          sum by (job) (nodelink_raft_role{role="leader"}) == 0
            or count by (job) (up{job=~"nodelink|nodelink-cluster-.+"}) unless count by (job) (up{job=~"nodelink|nodelink-cluster-.+"} == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader, so no task can be submitted or started"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"

      # Clusters of one or two nodes are excluded, because they never tolerate a failure. Only the
      # leader's member count is used, because a removed or disconnected node has an outdated one.
      - alert: NodelinkQuorumAtRisk
        expr: |
          max by (job) (nodelink_raft_voters_heard)
            <= on (job) floor(max by (job) (nodelink_cluster_members and on (job, instance) nodelink_raft_voters_heard) / 2) + 1
            and on (job) max by (job) (nodelink_cluster_members and on (job, instance) nodelink_raft_voters_heard) > 2
          or max by (job) (nodelink_failures_tolerated) == 0
            and on (job) max by (job) (nodelink_cluster_members and on (job, instance) nodelink_failures_tolerated) > 2
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: one more node failure can stop writes"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"

      # Only peers that Prometheus has kept reaching count, because NodelinkNodeDown reports the others.
      - alert: NodelinkLinkBroken
        expr: |
          nodelink_peer_link_broken == 1
            and on (job, peer) label_replace(nodelink_node_info and on (job, instance) min_over_time(up[5m]) == 1, "peer", "$1", "node", "(.+)")
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} gets no {{ $labels.port }} messages from {{ $labels.peer }}"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"

      # Every node reports the same schedules.
      - alert: NodelinkScheduleLate
        expr: max by (job) (nodelink_schedules{state="late"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} schedule(s) did not start on time"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"

      - alert: NodelinkScheduleFailed
        expr: max by (job) (nodelink_schedules{state="failed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} schedule(s) started no run or had a failed run at their latest due time"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"

      # Nodes report this for at most 100 failing schedules. NodelinkScheduleFailed counts them all.
      - alert: NodelinkScheduleKeepsFailing
        expr: max by (job, schedule) (nodelink_schedule_consecutive_failures) >= 3
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: schedule {{ $labels.schedule }} has failed {{ $value }} times in a row"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"

      # Two days are longer than most maintenance. The delay lets a daily run that is due finish.
      - alert: NodelinkScheduleSkipsHosts
        expr: max by (job, schedule) (nodelink_schedule_skipping_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: schedule {{ $labels.schedule }} has been skipping a host for more than 2 days"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"

      # The delay hides a short outage of the receiver, which the retries cover.
      - alert: NodelinkNotifyTargetFailing
        expr: max by (job) (nodelink_notify_targets{state="failing"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: deliveries to {{ $value }} notification target(s) are failing; see `nodelink notify list`"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#notifications-are-not-delivered"

      - alert: NodelinkNotificationsFailed
        expr: max by (job) (nodelink_notifications{state="failed"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} notification(s) were given up; see `nodelink notify history --state failed`"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#notifications-are-not-delivered"

      # The delay leaves time to review the held work right after a restore.
      - alert: NodelinkWorkOnHold
        expr: max by (job) (nodelink_held) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} run(s), schedule(s) or task(s) are on hold after a restore or recovery; see `nodelink hold list`"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-task-does-not-start"

      # Every node counts the same committed changes, so the maximum is the count for the cluster.
      - alert: NodelinkAgentsLost
        expr: |
          max by (job) (sum by (job, instance) (increase(nodelink_agent_transitions_total{to="unreachable"}[10m])))
            > on (job) 0.05 * max by (job) (sum by (job, instance) (nodelink_agents))
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value | humanize }} agents became unreachable in the last 10 minutes"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#an-agent-is-disconnected"

      - alert: NodelinkAgentShared
        expr: max by (job) (nodelink_agents_shared) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} agent id(s) in use by two hosts; commands may run on either host"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#two-hosts-use-the-same-agent-name"

      - alert: NodelinkFsyncSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (rate(nodelink_raft_fsync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the 99th percentile of Raft log write latency is {{ $value | humanizeDuration }}"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-node-is-slow-or-overloaded"

      - alert: NodelinkQueueNearBound
        expr: nodelink_queue_depth / (nodelink_queue_limit > 0) > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: queue {{ $labels.queue }} is {{ $value | humanizePercentage }} full; requests are rejected when it is full"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-node-is-slow-or-overloaded"

      - alert: NodelinkDiskShort
        expr: nodelink_disk_full == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is low on disk space; writes are rejected if all nodes are"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-nodes-disk-is-full"

      - alert: NodelinkBackupFailing
        expr: nodelink_backup_failing == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: automatic backups are failing"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#automatic-backups-fail"

      - alert: NodelinkCertificateExpiring
        expr: nodelink_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.certificate }} certificate expires in {{ $value | humanizeDuration }}"
          runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-certificate-is-about-to-expire"
