# Prometheus alerts for Mailrook. They expect one scrape job per cluster, with a name that starts
# with "mailrook" and every node as a target. See docs/reference/metrics.md.
groups:
  - name: mailrook
    rules:
      - alert: MailrookDown
        expr: up{job=~"mailrook.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes"

      # The range bridges the scrapes that fail while the node is down.
      - alert: MailrookCrashLooping
        expr: last_over_time(mailrook_consecutive_crashes[10m]) >= 2
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} keeps crashing; check its memory limit and its log"

      - alert: MailrookNotReady
        expr: mailrook_ready == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not ready to accept or serve mail; run `mailrook status` on it for the reason"

      - alert: MailrookNodeUnreachable
        expr: min by (job, node) (mailrook_cluster_node_up) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Other nodes cannot reach {{ $labels.node }}"

      - alert: MailrookNodeDegraded
        expr: mailrook_degraded > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is much slower than its peers; run `mailrook status` for the cause"

      - alert: MailrookStoreStalled
        expr: mailrook_store_stalled > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has stalled storage; check its disk"

      - alert: MailrookUnderReplicated
        expr: max by (job) (mailrook_cluster_under_replicated_shards) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} shards have too few replicas"

      # Everything that `mailrook status` lists. The severity label comes from the metric.
      - alert: MailrookProblem
        expr: max by (job, subsystem, severity) (mailrook_problems) > 0
        for: 5m
        annotations:
          summary: "Problem in the {{ $labels.subsystem }} subsystem; run `mailrook status` for details"

      # MailrookProblem follows a week before any held mail expires.
      - alert: MailrookUndeliverableMail
        expr: max by (job) (mailrook_queue_undeliverable_jobs) > 0
        for: 1d
        labels:
          severity: warning
        annotations:
          summary: "Mail is held as undeliverable; run `mailrook queue list --reason undeliverable`"

      - alert: MailrookDiskLow
        expr: mailrook_disk_used_ratio >= 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is at least 80 % full"
          description: >-
            {{ with printf "mailrook_disk_days_left{job=%q,instance=%q}" $labels.job $labels.instance | query -}}
            Days left at the last week's growth: {{ first . | value }}
            {{- else }}No forecast{{ end }}

      # Five days more than the default of backup.verify_every.
      - alert: MailrookBackupNotVerified
        expr: time() - max by (job) (mailrook_backup_verified_timestamp_seconds) > 35 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "No backup has passed verification for 35 days; run `mailrook backup verify`"

      - alert: MailrookLdapSyncStale
        expr: max by (job) (mailrook_ldap_sync_stale) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Changes in LDAP do not reach the mail accounts; run `mailrook account sync --status`"

      - alert: MailrookFilterFailingOpen
        expr: rate(mailrook_filter_failed_open_total[15m]) > 0
        for: 20m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} accepts mail with some spam checks skipped; check its DNS resolver"

      - alert: MailrookStoreTimeouts
        expr: sum by (job, instance) (increase(mailrook_sessions_given_up_total[10m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Client commands on {{ $labels.instance }} timed out in the store"

      - alert: MailrookBounceFailed
        expr: increase(mailrook_outgoing_bounce_errors_total[1d]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} could not generate a bounce; see its log"
