# Prometheus alerting rules for Fairlane. They work unchanged for a cluster of any size.
# The labels namespace and job identify a cluster. See docs/alerts.md.
groups:
  # The nodes evaluate these conditions and set their severity, as for the dashboard.
  # `fairlane check alerts` names the node, worker, schedule or limit.
  - name: fairlane-conditions
    rules:
      - alert: FairlaneNodeDown
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="node_away"})
        for: 1m
        annotations:
          summary: A node is unreachable from the other nodes.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-node-is-down
      - alert: FairlaneDiskFillingUp
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="disk_low"})
        for: 1m
        annotations:
          summary: A node's disk is full or nearly full.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-disk-is-filling-up
      - alert: FairlaneStateFillingUp
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="state_full"})
        for: 1m
        annotations:
          summary: The cluster is at or near a capacity limit.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#the-state-is-full
      - alert: FairlaneDiskDegraded
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="disk_slow"})
        for: 5m
        annotations:
          summary: Most log writes of a node are slow. fairlane cluster status names the node.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-disk-is-slow
      - alert: FairlaneNodeUnhealthy
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="node_unhealthy"})
        for: 5m
        annotations:
          summary: A node is not ready, or not eligible to lead.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-node-cannot-become-leader
      - alert: FairlaneCertificateExpiring
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="certificate_ends"})
        for: 5m
        annotations:
          summary: A node's certificate, or a certificate authority (CA) in its chain, expires soon.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/tls.md#renew-a-certificate
      - alert: FairlaneCertificateBypassesKeys
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="certificate_bypass"})
        for: 5m
        annotations:
          summary: A certificate is used without an API key, which bypasses prefixes and quotas.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/authentication.md#require-api-keys-with-certificates
      - alert: FairlaneAPIKeyExpiring
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="key_ends"})
        for: 5m
        annotations:
          summary: An API key expires soon.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/alerts.md#conditions
      - alert: FairlaneNoWorker
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind=~"no_lane|no_handler|lane_too_small"})
        for: 1m
        annotations:
          summary: No worker can run the oldest job in queue {{ $labels.queue }}.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#jobs-stay-pending
      - alert: FairlaneWorkerBroken
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="worker_backoff"})
        for: 1m
        annotations:
          summary: A worker fails jobs in queue {{ $labels.queue }} that other workers can run.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-worker-is-backed-off
      - alert: FairlaneJobsFailing
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind=~"attempts_failing|failing"})
        for: 1m
        annotations:
          summary: Many attempts or jobs in queue {{ $labels.queue }} are failing.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#jobs-are-failing
      - alert: FairlaneScheduleFailing
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="schedule_failing"})
        for: 1m
        annotations:
          summary: The latest runs of a schedule in queue {{ $labels.queue }} failed.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-schedule-fails-or-misses-runs
      - alert: FairlaneScheduleMissed
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="schedule_missed"})
        for: 1m
        annotations:
          summary: A schedule missed a fire time.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-schedule-fails-or-misses-runs
      - alert: FairlaneLimitExhausted
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind=~"limit_exhausted|limit_debt|limit_paused"})
        for: 1m
        annotations:
          summary: Jobs in queue {{ $labels.queue }} wait for a limit.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-limit-is-exhausted
      - alert: FairlaneJobRateLimited
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="job_rate_limited"})
        for: 5m
        annotations:
          summary: A job in queue {{ $labels.queue }} keeps being rate limited while others succeed.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-job-keeps-being-rate-limited
      - alert: FairlaneJobsBlocked
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind=~"queue_paused|at_limit|job_passed"})
        for: 15m
        annotations:
          summary: Jobs in queue {{ $labels.queue }} are held back by a pause, a concurrency limit or smaller jobs.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#jobs-stay-pending
      - alert: FairlaneJobsEvicted
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="jobs_evicted"})
        for: 1m
        annotations:
          summary: A nearly full state deleted failed jobs or needed results of queue {{ $labels.queue }} before their retention ended.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#the-state-is-full
      - alert: FairlaneQuotaFillingUp
        expr: max by (namespace, job, queue, severity) (fairlane_alerts{kind="quota_full"})
        for: 5m
        annotations:
          summary: A queue, user or API key is at or near a quota.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/quotas.md#set-quotas

  # These need an observer outside the cluster, or a trend.
  - name: fairlane-nodes
    rules:
      - alert: FairlaneNoLeader
        expr: max by (namespace, job) (fairlane_raft_is_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The cluster has no leader, so no writes are committed.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#no-leader
      - alert: FairlaneNodeIsolated
        expr: fairlane_alerts{kind="no_leader"} and on (namespace, job) fairlane_raft_is_leader == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} cannot reach the leader.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#no-leader
      - alert: FairlaneScrapeFailing
        expr: up == 0 and on (namespace, job) max_over_time(fairlane_raft_term[1d])
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: Node {{ $labels.instance }} is down, or rejects the scraper's API key.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-node-is-down
      - alert: FairlaneMetricsMissing
        expr: absent(fairlane_raft_term)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus receives no metrics from any node.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/monitoring.md#prometheus-and-grafana
      - alert: FairlaneRequestsRefused
        expr: sum by (namespace, job, reason) (rate(fairlane_refusals_total{reason=~"STATE_FULL|BUSY|INTERNAL"}[5m])) > 0
        for: 6m
        labels:
          severity: warning
        annotations:
          summary: The cluster keeps refusing requests with {{ $labels.reason }}.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/errors.md
      - alert: FairlaneDiskSlow
        expr: histogram_quantile(0.99, rate(fairlane_log_write_seconds_bucket[5m])) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Log writes on node {{ $labels.instance }} are slow.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-disk-is-slow
      - alert: FairlaneClockSkewed
        expr: abs(fairlane_clock_offset_seconds) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The clock of node {{ $labels.instance }} differs from the others.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-clock-is-wrong
      - alert: FairlaneBackupOverdue
        expr: time() - fairlane_backup_last_success_timestamp_seconds > 2 * fairlane_backup_interval_seconds
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} has missed two backups.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/backups.md
      - alert: FairlaneBackupProblem
        expr: fairlane_backup_problem > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} cannot write or keep all its backups. Its log has the cause.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/backups.md#disk-space
      - alert: FairlaneScheduleOverdue
        expr: min by (namespace, job) (fairlane_schedule_overdue_seconds) > 30
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A schedule is due and does not fire.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-schedule-fails-or-misses-runs
      - alert: FairlaneScheduleRefused
        expr: sum by (namespace, job) (rate(fairlane_schedule_ticks_total{reason="refused"}[15m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A schedule's job was rejected.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/troubleshooting.md#a-schedule-fails-or-misses-runs
      - alert: FairlaneFileDescriptorsLow
        expr: process_open_fds > 0.8 * process_max_fds and on (namespace, job, instance) fairlane_raft_term
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Node {{ $labels.instance }} is near its limit on open files. Raise that limit.
          runbook_url: https://github.com/fairlane-scheduler/fairlane/blob/main/docs/limits.md#limits
