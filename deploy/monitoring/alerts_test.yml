# Unit tests of alerts.yml: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: a healthy cluster raises nothing, despite a failover, a burst of refusals and other broken services
    interval: 1m
    input_series:
      - { series: 'fairlane_raft_term{job="a", instance="n1"}', values: 1x40 }
      - { series: 'up{job="a", instance="n1"}', values: 1x40 }
      - { series: 'fairlane_refusals_total{job="a", instance="n1", reason="STATE_FULL"}', values: 0 0 9x38 }
      - { series: 'fairlane_refusals_total{job="a", instance="n1", reason="QUOTA_EXCEEDED"}', values: 0+5x40 }
      - { series: 'fairlane_log_write_seconds_bucket{job="a", instance="n1", le="0.1"}', values: 0+100x40 }
      - { series: 'fairlane_log_write_seconds_bucket{job="a", instance="n1", le="1"}', values: 0+100x40 }
      - { series: 'fairlane_log_write_seconds_bucket{job="a", instance="n1", le="+Inf"}', values: 0+100x40 }
      - { series: 'fairlane_clock_offset_seconds{job="a", instance="n1"}', values: 0.2x40 }
      - { series: 'fairlane_backup_last_success_timestamp_seconds{job="a", instance="n1"}', values: 0x40 }
      - { series: 'fairlane_backup_interval_seconds{job="a", instance="n1"}', values: 3600x40 }
      - { series: 'fairlane_backup_problem{job="a", instance="n1"}', values: 0x20 1x5 0x15 }
      - { series: 'fairlane_schedule_overdue_seconds{job="a", instance="n1"}', values: 0x40 }
      - { series: 'fairlane_schedule_overdue_seconds{job="a", instance="n2"}', values: 90x40 }
      - { series: 'fairlane_schedule_ticks_total{job="a", instance="n1", reason="refused"}', values: 0x40 }
      - { series: 'process_open_fds{job="a", instance="n1"}', values: 10x40 }
      - { series: 'process_max_fds{job="a", instance="n1"}', values: 100x40 }
      - { series: 'fairlane_raft_is_leader{job="a", instance="n1"}', values: 1x5 0x34 }
      - { series: 'fairlane_raft_is_leader{job="a", instance="n2"}', values: 0x6 1x33 }
      - { series: 'up{job="web", instance="n1"}', values: 0x40 }
      - { series: 'process_open_fds{job="web", instance="n1"}', values: 99x40 }
      - { series: 'process_max_fds{job="web", instance="n1"}', values: 100x40 }
    promql_expr_test:
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 6m30s
        exp_samples: []
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: problems of a node
    interval: 1m
    input_series:
      - { series: 'fairlane_raft_term{job="a", instance="n1"}', values: 1x40 }
      - { series: 'up{job="a", instance="n1"}', values: 1x40 }
      - { series: 'fairlane_refusals_total{job="a", instance="n1", reason="STATE_FULL"}', values: 0+5x40 }
      - { series: 'fairlane_refusals_total{job="a", instance="n1", reason="QUOTA_EXCEEDED"}', values: 0+5x40 }
      - { series: 'fairlane_log_write_seconds_bucket{job="a", instance="n1", le="0.1"}', values: 0+50x40 }
      - { series: 'fairlane_log_write_seconds_bucket{job="a", instance="n1", le="1"}', values: 0+100x40 }
      - { series: 'fairlane_log_write_seconds_bucket{job="a", instance="n1", le="+Inf"}', values: 0+100x40 }
      - { series: 'fairlane_clock_offset_seconds{job="a", instance="n1"}', values: -3x40 }
      - { series: 'fairlane_backup_last_success_timestamp_seconds{job="a", instance="n1"}', values: 0x40 }
      - { series: 'fairlane_backup_interval_seconds{job="a", instance="n1"}', values: 60x40 }
      - { series: 'fairlane_backup_problem{job="a", instance="n1"}', values: 1x40 }
      - { series: 'fairlane_schedule_overdue_seconds{job="a", instance="n1"}', values: 90x40 }
      - { series: 'fairlane_schedule_overdue_seconds{job="a", instance="n2"}', values: 90x40 }
      - { series: 'fairlane_schedule_ticks_total{job="a", instance="n1", reason="refused"}', values: 0+1x40 }
      - { series: 'process_open_fds{job="a", instance="n1"}', values: 90x40 }
      - { series: 'process_max_fds{job="a", instance="n1"}', values: 100x40 }
    promql_expr_test:
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="FairlaneRequestsRefused", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneDiskSlow", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneClockSkewed", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneBackupOverdue", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneBackupProblem", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneScheduleOverdue", severity="critical", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneScheduleRefused", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneFileDescriptorsLow", severity="warning", job="a"}', value: 1 }

  - name: each condition fires once per cluster with its own severity, and resolves
    interval: 1m
    input_series:
      - { series: 'fairlane_raft_term{job="a", instance="n1"}', values: 1x40 }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="node_away", severity="critical"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="disk_low", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="state_full", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="node_unhealthy", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="disk_slow", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="certificate_ends", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="certificate_bypass", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="key_ends", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="no_lane", severity="critical", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="worker_backoff", severity="warning", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="attempts_failing", severity="critical", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="schedule_failing", severity="warning", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="schedule_missed", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="limit_exhausted", severity="warning", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="job_rate_limited", severity="warning", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="queue_paused", severity="warning", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="jobs_evicted", severity="warning", queue="q"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="quota_full", severity="warning"}', values: 1x20 stale }
      - { series: 'fairlane_alerts{job="a", instance="n2", kind="node_away", severity="critical"}', values: 1x20 stale }
    promql_expr_test:
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 30s
        exp_samples: []
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="FairlaneNodeDown", severity="critical", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneDiskFillingUp", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneStateFillingUp", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneNodeUnhealthy", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneDiskDegraded", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneCertificateExpiring", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneCertificateBypassesKeys", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneAPIKeyExpiring", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneNoWorker", severity="critical", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneWorkerBroken", severity="warning", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneJobsFailing", severity="critical", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneScheduleFailing", severity="warning", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneScheduleMissed", severity="warning", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneLimitExhausted", severity="warning", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneJobRateLimited", severity="warning", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneJobsBlocked", severity="warning", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneJobsEvicted", severity="warning", job="a", queue="q"}', value: 1 }
          - { labels: '{alertname="FairlaneQuotaFillingUp", severity="warning", job="a"}', value: 1 }
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 22m
        exp_samples: []

  - name: one cluster's leader does not hide another's outage
    interval: 1m
    input_series:
      - { series: 'fairlane_raft_term{job="a", instance="n1"}', values: 1x40 }
      - { series: 'fairlane_raft_is_leader{job="a", instance="n1"}', values: 0x9 }
      - { series: 'fairlane_alerts{job="a", instance="n1", kind="no_leader", severity="critical"}', values: 1x9 }
      - { series: 'fairlane_raft_is_leader{job="b", instance="n1"}', values: 1x9 }
      - { series: 'fairlane_alerts{job="b", instance="n2", kind="no_leader", severity="critical"}', values: 1x9 }
    promql_expr_test:
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="FairlaneNoLeader", severity="critical", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneNodeIsolated", severity="warning", job="b"}', value: 1 }

  - name: every node is down
    interval: 1m
    input_series:
      - { series: 'fairlane_raft_term{job="a", instance="n1"}', values: 1 1 stale }
      - { series: 'up{job="a", instance="n1"}', values: 1 1 0x20 }
    promql_expr_test:
      - expr: count by (alertname, severity, job, queue) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{alertname="FairlaneScrapeFailing", severity="critical", job="a"}', value: 1 }
          - { labels: '{alertname="FairlaneMetricsMissing", severity="critical"}', value: 1 }
