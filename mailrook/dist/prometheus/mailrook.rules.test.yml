# Run with `promtool test rules`. Each case expects no alert at first, then exactly one.
rule_files: [mailrook.rules.yml]
tests:
  - name: a dead node fails its scrapes
    interval: 1m
    input_series:
      - series: 'up{job="mailrook", instance="n1"}'
        values: 1x5 0x10
      - series: 'up{job="mailrook", instance="n2"}'
        values: 1x16
      - series: 'up{job="other", instance="n3"}'
        values: 0x16
    alert_rule_test:
      - alertname: MailrookDown
        eval_time: 5m
      - alertname: MailrookDown
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: critical }
            exp_annotations:
              summary: "n1 does not respond to scrapes"

  - name: other nodes report a dead node as unreachable
    interval: 1m
    input_series:
      - series: 'mailrook_cluster_node_up{job="mailrook", instance="n1", node="n3"}'
        values: 1x5 0x10
      - series: 'mailrook_cluster_node_up{job="mailrook", instance="n2", node="n3"}'
        values: 1x5 0x10
      - series: 'mailrook_cluster_node_up{job="mailrook", instance="n1", node="n2"}'
        values: 1x16
    alert_rule_test:
      - alertname: MailrookNodeUnreachable
        eval_time: 5m
      - alertname: MailrookNodeUnreachable
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: mailrook, node: n3, severity: warning }
            exp_annotations:
              summary: "Other nodes cannot reach n3"

  - name: a restart does not alert, a lasting failure does
    interval: 1m
    input_series:
      - series: 'mailrook_ready{job="mailrook", instance="n1"}'
        values: 1 0 1x3 0x10
    alert_rule_test:
      - alertname: MailrookNotReady
        eval_time: 2m
      - alertname: MailrookNotReady
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: critical }
            exp_annotations:
              summary: "n1 is not ready to accept or serve mail; run `mailrook status` on it for the reason"

  - name: one crash does not alert, a crash loop does although scrapes fail
    interval: 1m
    input_series:
      - series: 'mailrook_consecutive_crashes{job="mailrook", instance="n1"}'
        values: 1x5 2 stale 5 stale 9
    alert_rule_test:
      - alertname: MailrookCrashLooping
        eval_time: 5m
      - alertname: MailrookCrashLooping
        eval_time: 9m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: warning }
            exp_annotations:
              summary: "n1 keeps crashing; check its memory limit and its log"

  - name: a node is degraded
    interval: 1m
    input_series:
      - series: 'mailrook_degraded{job="mailrook", instance="n1"}'
        values: 0 1 0x3 1x10
    alert_rule_test:
      - alertname: MailrookNodeDegraded
        eval_time: 1m
      - alertname: MailrookNodeDegraded
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: warning }
            exp_annotations:
              summary: "n1 is much slower than its peers; run `mailrook status` for the cause"

  - name: a disk hangs
    interval: 1m
    input_series:
      - series: 'mailrook_store_stalled{job="mailrook", instance="n1"}'
        values: 0 1 0x3 1x10
    alert_rule_test:
      - alertname: MailrookStoreStalled
        eval_time: 1m
      - alertname: MailrookStoreStalled
        eval_time: 10m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: critical }
            exp_annotations:
              summary: "n1 has stalled storage; check its disk"

  - name: missing replicas
    interval: 1m
    input_series:
      - series: 'mailrook_cluster_under_replicated_shards{job="mailrook", instance="n1"}'
        values: 0x5 9x20
    alert_rule_test:
      - alertname: MailrookUnderReplicated
        eval_time: 10m
      - alertname: MailrookUnderReplicated
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: mailrook, severity: warning }
            exp_annotations:
              summary: "9 shards have too few replicas"

  - name: a problem that all nodes report fires once
    interval: 1m
    input_series:
      - series: 'mailrook_problems{job="mailrook", instance="n1", subsystem="backup", severity="warning"}'
        values: 0x5 1x10
      - series: 'mailrook_problems{job="mailrook", instance="n2", subsystem="backup", severity="warning"}'
        values: 0x5 1x10
      - series: 'mailrook_problems{job="mailrook", instance="n1", subsystem="disk", severity="warning"}'
        values: 0x16
    alert_rule_test:
      - alertname: MailrookProblem
        eval_time: 7m
      - alertname: MailrookProblem
        eval_time: 15m
        exp_alerts:
          - exp_labels: { job: mailrook, subsystem: backup, severity: warning }
            exp_annotations:
              summary: "Problem in the backup subsystem; run `mailrook status` for details"

  - name: undeliverable mail that nobody reviews
    interval: 1m
    input_series:
      - series: 'mailrook_queue_undeliverable_jobs{job="mailrook", instance="n1", shard="1"}'
        values: 2x1500
    alert_rule_test:
      - alertname: MailrookUndeliverableMail
        eval_time: 23h
      - alertname: MailrookUndeliverableMail
        eval_time: 25h
        exp_alerts:
          - exp_labels: { job: mailrook, severity: warning }
            exp_annotations:
              summary: "Mail is held as undeliverable; run `mailrook queue list --reason undeliverable`"

  - name: little free space
    interval: 1m
    input_series:
      - series: 'mailrook_disk_used_ratio{job="mailrook", instance="n1"}'
        values: 0.79x15 0.8x15
      - series: 'mailrook_disk_days_left{job="mailrook", instance="n1"}'
        values: 12x30
    alert_rule_test:
      - alertname: MailrookDiskLow
        eval_time: 15m
      - alertname: MailrookDiskLow
        eval_time: 30m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: warning }
            exp_annotations:
              summary: "The disk of n1 is at least 80 % full"
              description: "Days left at the last week's growth: 12"

  - name: verification is overdue
    interval: 1m
    input_series:
      - series: 'mailrook_backup_verified_timestamp_seconds{job="mailrook", instance="n1"}'
        values: -3020400x180
    alert_rule_test:
      - alertname: MailrookBackupNotVerified
        eval_time: 60m
      - alertname: MailrookBackupNotVerified
        eval_time: 150m
        exp_alerts:
          - exp_labels: { job: mailrook, severity: warning }
            exp_annotations:
              summary: "No backup has passed verification for 35 days; run `mailrook backup verify`"

  - name: the LDAP sync is stale
    interval: 1m
    input_series:
      - series: 'mailrook_ldap_sync_stale{job="mailrook", instance="n1"}'
        values: 0x10 1x20
    alert_rule_test:
      - alertname: MailrookLdapSyncStale
        eval_time: 15m
      - alertname: MailrookLdapSyncStale
        eval_time: 25m
        exp_alerts:
          - exp_labels: { job: mailrook, severity: warning }
            exp_annotations:
              summary: "Changes in LDAP do not reach the mail accounts; run `mailrook account sync --status`"

  - name: spam checks keep failing
    interval: 1m
    input_series:
      - series: 'mailrook_filter_failed_open_total{job="mailrook", instance="n1"}'
        values: 0 1x40 2+1x30
    alert_rule_test:
      - alertname: MailrookFilterFailingOpen
        eval_time: 21m
      - alertname: MailrookFilterFailingOpen
        eval_time: 70m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: warning }
            exp_annotations:
              summary: "n1 accepts mail with some spam checks skipped; check its DNS resolver"

  - name: commands time out
    interval: 1m
    input_series:
      - series: 'mailrook_sessions_given_up_total{job="mailrook", instance="n1", protocol="imap"}'
        values: 0x5 1x5
    alert_rule_test:
      - alertname: MailrookStoreTimeouts
        eval_time: 5m
      - alertname: MailrookStoreTimeouts
        eval_time: 8m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: warning }
            exp_annotations:
              summary: "Client commands on n1 timed out in the store"

  - name: a bounce fails
    interval: 1m
    input_series:
      - series: 'mailrook_outgoing_bounce_errors_total{job="mailrook", instance="n1"}'
        values: 0x5 1x5
    alert_rule_test:
      - alertname: MailrookBounceFailed
        eval_time: 5m
      - alertname: MailrookBounceFailed
        eval_time: 8m
        exp_alerts:
          - exp_labels: { job: mailrook, instance: n1, severity: warning }
            exp_annotations:
              summary: "n1 could not generate a bounce; see its log"
