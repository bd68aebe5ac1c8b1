# promtool test rules nodelink.rules.test.yml
rule_files: [nodelink.rules.yml]
evaluation_interval: 15s

tests:
  - name: a healthy cluster of three, and an agent's job that is down, say nothing
    interval: 15s
    input_series:
      - {series: 'up{job="nodelink",instance="n1"}', values: '1x80'}
      - {series: 'up{job="nodelink",instance="n2"}', values: '1x80'}
      - {series: 'up{job="nodelink",instance="n3"}', values: '1x80'}
      - {series: 'up{job="agents",instance="a1"}', values: '0x80'}
      - {series: 'nodelink_raft_role{job="nodelink",instance="n1",role="leader"}', values: '1x80'}
      - {series: 'nodelink_raft_role{job="nodelink",instance="n2",role="leader"}', values: '0x80'}
      - {series: 'nodelink_raft_voters_heard{job="nodelink",instance="n1"}', values: '3x80'}
      - {series: 'nodelink_cluster_members{job="nodelink",instance="n1"}', values: '3x80'}
      - {series: 'nodelink_cluster_members{job="nodelink",instance="n2"}', values: '3x80'}
      - {series: 'nodelink_agents{job="nodelink",instance="n1",state="connected"}', values: '100x80'}
      - {series: 'nodelink_agent_transitions_total{job="nodelink",instance="n1",to="unreachable"}', values: '3x80'}
      - {series: 'nodelink_agents_shared{job="nodelink",instance="n1"}', values: '0x80'}
      - {series: 'nodelink_queue_depth{job="nodelink",instance="n1",queue="reads"}', values: '79x80'}
      - {series: 'nodelink_queue_limit{job="nodelink",instance="n1",queue="reads"}', values: '100x80'}
      - {series: 'nodelink_raft_fsync_seconds_bucket{job="nodelink",instance="n1",le="0.1"}', values: '0+100x80'}
      - {series: 'nodelink_raft_fsync_seconds_bucket{job="nodelink",instance="n1",le="0.25"}', values: '0+100x80'}
      - {series: 'nodelink_raft_fsync_seconds_bucket{job="nodelink",instance="n1",le="+Inf"}', values: '0+100x80'}
      - {series: 'nodelink_certificate_expiry_timestamp_seconds{job="nodelink",instance="n1",certificate="node"}', values: '1300000x400'}
      - {series: 'nodelink_disk_full{job="nodelink",instance="n1"}', values: '0x80'}
    alert_rule_test:
      - {eval_time: 19m, alertname: NodelinkDiskShort}
      - {eval_time: 19m, alertname: NodelinkNodeDown}
      - {eval_time: 19m, alertname: NodelinkNoLeader}
      - {eval_time: 19m, alertname: NodelinkQuorumAtRisk}
      - {eval_time: 19m, alertname: NodelinkAgentsLost}
      - {eval_time: 19m, alertname: NodelinkAgentShared}
      - {eval_time: 19m, alertname: NodelinkFsyncSlow}
      - {eval_time: 19m, alertname: NodelinkQueueNearBound}
      - {eval_time: 95m, alertname: NodelinkCertificateExpiring}

  - name: a disk has too little left
    interval: 15s
    input_series:
      - {series: 'nodelink_disk_full{job="nodelink",instance="n1"}', values: '0x8 1x40'}
      - {series: 'nodelink_disk_full{job="nodelink",instance="n2"}', values: '0x48'}
    alert_rule_test:
      - {eval_time: 2m, alertname: NodelinkDiskShort}
      - eval_time: 4m
        alertname: NodelinkDiskShort
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, instance: n1}
            exp_annotations:
              summary: "n1 is low on disk space; writes are rejected if all nodes are"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-nodes-disk-is-full"

  - name: one of three is gone
    interval: 15s
    input_series:
      - {series: 'up{job="nodelink",instance="n1"}', values: '1x40'}
      - {series: 'up{job="nodelink",instance="n3"}', values: '1x8 0x40'}
      - {series: 'nodelink_raft_role{job="nodelink",instance="n1",role="leader"}', values: '1x40'}
      - {series: 'nodelink_raft_voters_heard{job="nodelink",instance="n1"}', values: '3x8 2x40'}
      - {series: 'nodelink_cluster_members{job="nodelink",instance="n1"}', values: '3x40'}
    alert_rule_test:
      - {eval_time: 2m, alertname: NodelinkNodeDown}
      - eval_time: 4m
        alertname: NodelinkNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, instance: n3}
            exp_annotations:
              summary: "Node n3 is not responding"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"
      - eval_time: 4m
        alertname: NodelinkQuorumAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, job: nodelink}
            exp_annotations:
              summary: "nodelink: one more node failure can stop writes"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"
      - {eval_time: 4m, alertname: NodelinkNoLeader}

  - name: the link between two followers is broken, and a fourth node has never started
    interval: 15s
    input_series:
      - {series: 'nodelink_raft_voters_heard{job="nodelink",instance="n1"}', values: '3x40'}
      - {series: 'nodelink_cluster_members{job="nodelink",instance="n1"}', values: '3x40'}
      - {series: 'nodelink_failures_tolerated{job="nodelink",instance="n1"}', values: '1x8 0x32'}
      - {series: 'nodelink_peer_link_broken{job="nodelink",instance="n2",peer="n3",port="raft"}', values: '0x8 1x32'}
      - {series: 'nodelink_peer_link_broken{job="nodelink",instance="n2",peer="n4",port="raft"}', values: '1x40'}
      - {series: 'nodelink_node_info{job="nodelink",instance="n3",node="n3"}', values: '1x40'}
      - {series: 'up{job="nodelink",instance="n3"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 2m, alertname: NodelinkQuorumAtRisk}
      - {eval_time: 2m, alertname: NodelinkLinkBroken}
      - eval_time: 4m
        alertname: NodelinkQuorumAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, job: nodelink}
            exp_annotations:
              summary: "nodelink: one more node failure can stop writes"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"
      - eval_time: 4m
        alertname: NodelinkLinkBroken
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, instance: n2, peer: n3, port: raft}
            exp_annotations:
              summary: "n2 gets no raft messages from n3"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"

  - name: one of five is gone, four are well - and a single node is no quorum at risk
    interval: 15s
    input_series:
      - {series: 'nodelink_raft_voters_heard{job="nodelink",instance="n1"}', values: '4x40'}
      - {series: 'nodelink_cluster_members{job="nodelink",instance="n1"}', values: '5x40'}
      - {series: 'nodelink_raft_voters_heard{job="nodelink-cluster-dev",instance="d1"}', values: '1x40'}
      - {series: 'nodelink_cluster_members{job="nodelink-cluster-dev",instance="d1"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 8m, alertname: NodelinkQuorumAtRisk}

  - name: a node that was removed still counts the members of before
    interval: 15s
    input_series:
      - {series: 'nodelink_raft_voters_heard{job="nodelink",instance="n1"}', values: '3x40'}
      - {series: 'nodelink_cluster_members{job="nodelink",instance="n1"}', values: '3x40'}
      - {series: 'nodelink_cluster_members{job="nodelink",instance="n4"}', values: '5x40'}
    alert_rule_test:
      - {eval_time: 8m, alertname: NodelinkQuorumAtRisk}

  - name: nobody leads in one cluster, all nodes of another are gone
    interval: 15s
    input_series:
      - {series: 'up{job="nodelink",instance="n1"}', values: '1x40'}
      - {series: 'nodelink_raft_role{job="nodelink",instance="n1",role="leader"}', values: '0x40'}
      - {series: 'up{job="nodelink-cluster-b",instance="b1"}', values: '0x40'}
      - {series: 'up{job="nodelink-cluster-b",instance="b2"}', values: '0x40'}
    alert_rule_test:
      - {eval_time: 15s, alertname: NodelinkNoLeader}
      - eval_time: 2m
        alertname: NodelinkNoLeader
        exp_alerts:
          - exp_labels: {severity: critical, job: nodelink}
            exp_annotations:
              summary: "nodelink has no leader, so no task can be submitted or started"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"
          - exp_labels: {severity: critical, job: nodelink-cluster-b}
            exp_annotations:
              summary: "nodelink-cluster-b has no leader, so no task can be submitted or started"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#the-cluster-is-degraded-or-has-no-quorum"

  - name: ten of a hundred agents go within ten minutes
    interval: 15s
    input_series:
      - {series: 'nodelink_agents{job="nodelink",instance="n1",state="connected"}', values: '100x8 90x40'}
      - {series: 'nodelink_agents{job="nodelink",instance="n1",state="unreachable"}', values: '0x8 10x40'}
      - {series: 'nodelink_agent_transitions_total{job="nodelink",instance="n1",to="unreachable"}', values: '0x8 10x60'}
    alert_rule_test:
      - {eval_time: 2m, alertname: NodelinkAgentsLost}
      - eval_time: 5m
        alertname: NodelinkAgentsLost
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink}
            exp_annotations:
              summary: "nodelink: 10 agents became unreachable in the last 10 minutes"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#an-agent-is-disconnected"
      - {eval_time: 14m, alertname: NodelinkAgentsLost}

  - name: a machine was cloned with its agent; one of the nodes was restarted meanwhile
    interval: 15s
    input_series:
      - {series: 'nodelink_agents_shared{job="nodelink",instance="n1"}', values: '0x8 1x20 0x40'}
      - {series: 'nodelink_agents_shared{job="nodelink",instance="n2"}', values: '0x8 1x6 0x54'}
    alert_rule_test:
      - {eval_time: 2m, alertname: NodelinkAgentShared}
      - eval_time: 5m
        alertname: NodelinkAgentShared
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink}
            exp_annotations:
              summary: "nodelink: 1 agent id(s) in use by two hosts; commands may run on either host"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#two-hosts-use-the-same-agent-name"
      - {eval_time: 10m, alertname: NodelinkAgentShared}

  - name: a slow disk, a full queue, an old certificate
    interval: 15s
    input_series:
      - {series: 'nodelink_raft_fsync_seconds_bucket{job="nodelink",instance="n1",le="0.1"}', values: '0+98x80'}
      - {series: 'nodelink_raft_fsync_seconds_bucket{job="nodelink",instance="n1",le="0.25"}', values: '0+100x80'}
      - {series: 'nodelink_raft_fsync_seconds_bucket{job="nodelink",instance="n1",le="+Inf"}', values: '0+100x80'}
      - {series: 'nodelink_queue_depth{job="nodelink",instance="n1",queue="reads"}', values: '81x80'}
      - {series: 'nodelink_queue_limit{job="nodelink",instance="n1",queue="reads"}', values: '100x80'}
      - {series: 'nodelink_certificate_expiry_timestamp_seconds{job="nodelink",instance="n1",certificate="node"}', values: '867600x400'}
    alert_rule_test:
      - {eval_time: 4m, alertname: NodelinkFsyncSlow}
      - eval_time: 10m
        alertname: NodelinkFsyncSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, instance: n1}
            exp_annotations:
              summary: "n1: the 99th percentile of Raft log write latency is 175ms"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-node-is-slow-or-overloaded"
      - eval_time: 2m
        alertname: NodelinkQueueNearBound
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, instance: n1, queue: reads}
            exp_annotations:
              summary: "n1: queue reads is 81% full; requests are rejected when it is full"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-node-is-slow-or-overloaded"
      - {eval_time: 30m, alertname: NodelinkCertificateExpiring}
      - eval_time: 60m
        alertname: NodelinkCertificateExpiring
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, instance: n1, certificate: node}
            exp_annotations:
              summary: "n1: the node certificate expires in 10d 0h 0m 0s"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-certificate-is-about-to-expire"

  - name: backups that keep failing
    interval: 1m
    input_series:
      - {series: 'nodelink_backup_failing{job="nodelink",instance="n1"}', values: '1x40 0x10'}
    alert_rule_test:
      - {eval_time: 20m, alertname: NodelinkBackupFailing}
      - eval_time: 35m
        alertname: NodelinkBackupFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, instance: n1}
            exp_annotations:
              summary: "n1: automatic backups are failing"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#automatic-backups-fail"
      - {eval_time: 45m, alertname: NodelinkBackupFailing}

  - name: schedules that are late, or whose run failed
    interval: 15s
    input_series:
      - {series: 'nodelink_schedules{job="nodelink",instance="n1",state="late"}', values: '0x8 2x20 0x40'}
      - {series: 'nodelink_schedules{job="nodelink",instance="n2",state="failed"}', values: '0x8 1x20 0x40'}
    alert_rule_test:
      - {eval_time: 2m, alertname: NodelinkScheduleLate}
      - {eval_time: 2m, alertname: NodelinkScheduleFailed}
      - eval_time: 5m
        alertname: NodelinkScheduleLate
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink}
            exp_annotations:
              summary: "nodelink: 2 schedule(s) did not start on time"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"
      - eval_time: 5m
        alertname: NodelinkScheduleFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink}
            exp_annotations:
              summary: "nodelink: 1 schedule(s) started no run or had a failed run at their latest due time"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"
      - {eval_time: 10m, alertname: NodelinkScheduleLate}

  - name: a schedule that keeps failing is named once, until it succeeds
    interval: 15s
    input_series:
      - {series: 'nodelink_schedule_consecutive_failures{job="nodelink",instance="n1",schedule="backup"}', values: '2x8 3x12 stale'}
      - {series: 'nodelink_schedule_consecutive_failures{job="nodelink",instance="n2",schedule="backup"}', values: '2x8 3x12 stale'}
      - {series: 'nodelink_schedule_consecutive_failures{job="nodelink",instance="n1",schedule="report"}', values: '1x40'}
    alert_rule_test:
      - {eval_time: 1m, alertname: NodelinkScheduleKeepsFailing}
      - eval_time: 4m
        alertname: NodelinkScheduleKeepsFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: nodelink, schedule: backup}
            exp_annotations:
              summary: "nodelink: schedule backup has failed 3 times in a row"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"
      - {eval_time: 7m, alertname: NodelinkScheduleKeepsFailing}

  - name: a schedule that has skipped a host for two days is named once, until it runs there
    interval: 5m
    input_series:
      - {series: 'nodelink_schedule_skipping_seconds{job="nodelink",instance="n1",schedule="backup"}', values: '169200+300x36 stale'}
      - {series: 'nodelink_schedule_skipping_seconds{job="nodelink",instance="n2",schedule="backup"}', values: '169200+300x36 stale'}
      - {series: 'nodelink_schedule_skipping_seconds{job="nodelink",instance="n1",schedule="report"}', values: '0+300x48'}
    alert_rule_test:
      - {eval_time: 110m, alertname: NodelinkScheduleSkipsHosts}
      - eval_time: 150m
        alertname: NodelinkScheduleSkipsHosts
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink, schedule: backup}
            exp_annotations:
              summary: "nodelink: schedule backup has been skipping a host for more than 2 days"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-schedule-is-late-fails-or-skips-hosts"
      - {eval_time: 200m, alertname: NodelinkScheduleSkipsHosts}

  - name: a failing notification target is reported after a while, and a lost message at once
    interval: 1m
    input_series:
      - {series: 'nodelink_notify_targets{job="nodelink",instance="n1",state="ok"}', values: '3x20'}
      - {series: 'nodelink_notify_targets{job="nodelink",instance="n1",state="failing"}', values: '1x12 0x8'}
      - {series: 'nodelink_notifications{job="nodelink",instance="n1",state="pending"}', values: '5x20'}
      - {series: 'nodelink_notifications{job="nodelink",instance="n1",state="failed"}', values: '0x4 2x5 0x10'}
    alert_rule_test:
      - {eval_time: 9m, alertname: NodelinkNotifyTargetFailing}
      - eval_time: 11m
        alertname: NodelinkNotifyTargetFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink}
            exp_annotations:
              summary: "nodelink: deliveries to 1 notification target(s) are failing; see `nodelink notify list`"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#notifications-are-not-delivered"
      - {eval_time: 14m, alertname: NodelinkNotifyTargetFailing}
      - {eval_time: 3m, alertname: NodelinkNotificationsFailed}
      - eval_time: 6m
        alertname: NodelinkNotificationsFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink}
            exp_annotations:
              summary: "nodelink: 2 notification(s) were given up; see `nodelink notify history --state failed`"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#notifications-are-not-delivered"
      - {eval_time: 13m, alertname: NodelinkNotificationsFailed}

  - name: work that stays on hold is reported, until it is released
    interval: 1m
    input_series:
      - {series: 'nodelink_held{job="nodelink",instance="n1"}', values: '4x20 0x10'}
      - {series: 'nodelink_held{job="nodelink",instance="n2"}', values: '4x20 0x10'}
      - {series: 'nodelink_held{job="nodelink-cluster-b",instance="b1"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 14m, alertname: NodelinkWorkOnHold}
      - eval_time: 16m
        alertname: NodelinkWorkOnHold
        exp_alerts:
          - exp_labels: {severity: warning, job: nodelink}
            exp_annotations:
              summary: "nodelink: 4 run(s), schedule(s) or task(s) are on hold after a restore or recovery; see `nodelink hold list`"
              runbook_url: "file:///usr/share/doc/nodelink/html/guides/troubleshooting.html#a-task-does-not-start"
      - {eval_time: 22m, alertname: NodelinkWorkOnHold}
