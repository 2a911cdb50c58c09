# promtool test rules alerts.test.yaml
# Each test lists all alerts that fire, so every other series in it is a case that must stay quiet.
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - name: an agent is down, cut off or has a wrong clock
    interval: 1m
    input_series:
      - {series: 'up{job="groundswell",instance="a"}', values: 0x20}
      - {series: 'up{job="groundswell",instance="b"}', values: 1 0 0 1x17}
      - {series: 'up{job="other",instance="c"}', values: 0x20}
      - {series: 'groundswell_links{instance="a"}', values: 0x20}
      - {series: 'groundswell_census_members{instance="a"}', values: 3x20}
      - {series: 'groundswell_links{instance="b"}', values: 2x20}
      - {series: 'groundswell_links{instance="c"}', values: 0x20}
      - {series: 'groundswell_census_members{instance="c"}', values: 1x20}
      - {series: 'groundswell_clock_ahead_seconds{node="n1",instance="a"}', values: -400x20}
      - {series: 'groundswell_clock_ahead_seconds{node="n2",instance="b"}', values: 400 400 stale}
    promql_expr_test:
      - {expr: &firing 'count without (alertstate, severity) (ALERTS{alertstate="firing"})', eval_time: 2m, exp_samples: []}
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="GroundswellAgentDown",job="groundswell",instance="a"}', value: 1}
          - {labels: '{alertname="GroundswellAgentIsolated",instance="a"}', value: 1}
          - {labels: '{alertname="GroundswellClockWrong",node="n1",instance="a"}', value: 1}

  - name: restored data stays unsaved; a copy that takes a while gives no alert
    interval: 1m
    input_series:
      - {series: 'groundswell_restore_unsaved{instance="a",component="db"}', values: 1x40}
      - {series: 'groundswell_restore_unsaved{instance="b",component="db"}', values: 1x20 0x20}
      - {series: 'groundswell_restore_unsaved{instance="c",component="db"}', values: 0x40}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: []}
      - expr: *firing
        eval_time: 35m
        exp_samples:
          - {labels: '{alertname="GroundswellRestoreUnsaved",instance="a",component="db"}', value: 1}

  - name: a held rollout gives one alert for each fleet
    interval: 1m
    input_series:
      - {series: 'groundswell_rollout_needs_operator{fleet="x",instance="a",component="web",version="2"}', values: 1x10}
      - {series: 'groundswell_rollout_needs_operator{fleet="x",instance="b",component="web",version="2"}', values: 1x10}
      - {series: 'groundswell_rollout_needs_operator{fleet="y",instance="c",component="web",version="2"}', values: 1x10}
      - {series: 'groundswell_rollout_needs_operator{fleet="z",instance="d",component="web",version="2"}', values: 1 1 0x8}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="GroundswellRolloutNeedsOperator",fleet="x",component="web",version="2"}', value: 1}
          - {labels: '{alertname="GroundswellRolloutNeedsOperator",fleet="y",component="web",version="2"}', value: 1}

  - name: a stop gives one alert, which ends; a restart gives none
    interval: 1m
    input_series:
      - {series: 'groundswell_rollouts_ended_total{fleet="x",instance="a",case="stopped"}', values: 0 0 1x40}
      - {series: 'groundswell_rollouts_ended_total{fleet="x",instance="b",case="stopped"}', values: 0 0 0 1x40}
      - {series: 'groundswell_rollouts_ended_total{fleet="y",instance="c",case="stopped"}', values: 2 2 0x40}
      - {series: 'groundswell_rollouts_ended_total{fleet="y",instance="c",case="done"}', values: 0+1x40}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="GroundswellRolloutStopped",fleet="x"}', value: 1}
      - {expr: *firing, eval_time: 40m, exp_samples: []}

  - name: a release that fails under watch gives one alert, unless it is recalled at once
    interval: 1m
    input_series:
      - {series: 'groundswell_rollout_failed_machines{fleet="x",instance="a",component="web",version="2"}', values: 0 1x10}
      - {series: 'groundswell_rollout_failed_machines{fleet="x",instance="b",component="web",version="2"}', values: 0 1x10}
      - {series: 'groundswell_rollout_failed_machines{fleet="x",instance="a",component="api",version="2"}', values: 0x3 1 stale}
      - {series: 'groundswell_rollout_failed_machines{fleet="x",instance="a",component="db",version="2"}', values: 0x11}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="GroundswellReleaseFailed",fleet="x",component="web",version="2"}', value: 1}

  - name: pins block urgent releases, without the label fleet
    interval: 1m
    input_series:
      - {series: 'groundswell_rollout_blocking_pins{instance="a",component="web",version="2",lane="critical",kind="kernel"}', values: 1x10}
      - {series: 'groundswell_rollout_blocking_pins{instance="b",component="web",version="2",lane="critical",kind="kernel"}', values: 1x10}
      - {series: 'groundswell_rollout_blocking_pins{instance="a",component="ssl",version="2",lane="normal",kind="security-patch"}', values: 1x10}
      - {series: 'groundswell_rollout_blocking_pins{instance="a",component="os",version="2",lane="normal",kind="kernel"}', values: 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="GroundswellUrgentReleasePinned",component="web",version="2"}', value: 1}
          - {labels: '{alertname="GroundswellUrgentReleasePinned",component="ssl",version="2"}', value: 1}

  - name: versions differ within a fleet, and no rollout is under way
    interval: 5m
    input_series:
      - {series: 'groundswell_component_info{fleet="x",instance="a",component="web",version="1"}', values: 1x80}
      - {series: 'groundswell_component_info{fleet="x",instance="b",component="web",version="2"}', values: 1x80}
      - {series: 'groundswell_component_info{fleet="y",instance="c",component="web",version="3"}', values: 1x80}
      - {series: 'groundswell_component_info{fleet="x",instance="a",component="db",version="1"}', values: 1x80}
      - {series: 'groundswell_component_info{fleet="x",instance="b",component="db",version="2"}', values: 1x80}
      - {series: 'groundswell_rollout_hold{fleet="x",instance="a",component="web",version="2",reason="paused"}', values: 1x80}
      - {series: 'groundswell_rollout_hold{fleet="x",instance="a",component="db",version="2",reason="soak"}', values: 1x80}
    promql_expr_test:
      - {expr: *firing, eval_time: 5h, exp_samples: []}
      - expr: *firing
        eval_time: 6h10m
        exp_samples:
          - {labels: '{alertname="GroundswellVersionsDiffer",fleet="x",component="web"}', value: 1}

  - name: pins and policies end; the clock of a test starts at 0
    interval: 1m
    input_series:
      - {series: 'groundswell_pin_ends_timestamp_seconds{instance="a",ring="canary"}', values: 4200x10}
      - {series: 'groundswell_pin_ends_timestamp_seconds{instance="b",ring="canary"}', values: 4200x10}
      - {series: 'groundswell_pin_ends_timestamp_seconds{instance="a",ring="rest"}', values: 200000x10}
      - {series: 'groundswell_policy_expires_timestamp_seconds{fleet="x",instance="a"}', values: 2000000x10}
      - {series: 'groundswell_policy_expires_timestamp_seconds{fleet="x",instance="b"}', values: 2000000x10}
      - {series: 'groundswell_policy_expires_timestamp_seconds{fleet="y",instance="c"}', values: 2000000x10}
      - {series: 'groundswell_policy_expires_timestamp_seconds{fleet="y",instance="d"}', values: 30000000x10}
      - {series: 'groundswell_policy_expires_timestamp_seconds{fleet="z",instance="e"}', values: 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="GroundswellPinEndsSoon",ring="canary"}', value: 1}
          - {labels: '{alertname="GroundswellPolicyExpiresSoon",fleet="x"}', value: 1}
    alert_rule_test:
      - eval_time: 10m
        alertname: GroundswellPinEndsSoon
        exp_alerts:
          - exp_labels: {severity: info, ring: canary}
            exp_annotations:
              summary: A pin on all components ends in 1h 0m 0s
              description: >-
                Its machines then catch up. See `swell pins`; to renew it, repeat its `swell pin` with a later `--until`.

  - name: alarms of the fleet and of a machine
    interval: 1m
    input_series:
      - {series: 'groundswell_alarms_total{instance="a",case="pin_lost"}', values: 0 1x10}
      - {series: 'groundswell_alarms_total{instance="b",case="pin_lost"}', values: 0 1x10}
      - {series: 'groundswell_alarms_total{instance="a",case="conflict"}', values: 1x10}
      - {series: 'groundswell_alarms_total{instance="a",case="cloned"}', values: 0 1x10}
      - {series: 'groundswell_alarms_total{instance="b",case="cloned"}', values: 0x10}
      - {series: 'groundswell_alarms_total{instance="b",case="clock"}', values: 0 1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="GroundswellFleetAlarm",case="pin_lost"}', value: 1}
          - {labels: '{alertname="GroundswellAgentAlarm",instance="a",case="cloned"}', value: 1}

  - name: behind
    interval: 1m
    input_series:
      - {series: 'groundswell_component_behind{instance="a",component="web",version="2",reason="failed"}', values: 1x30 stale}
      - {series: 'groundswell_component_behind{instance="a",component="web",version="2",reason="under_way"}', values: _x31 1x40}
      - {series: 'groundswell_component_behind{instance="b",component="web",version="2",reason="pinned"}', values: 1x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="GroundswellMachineBehind",instance="a",component="web",version="2"}', value: 1}

  - name: components
    interval: 1m
    input_series:
      - {series: 'groundswell_component_healthy{instance="a",component="web"}', values: 0x10}
      - {series: 'groundswell_component_healthy{instance="b",component="web"}', values: 0 0 1x8}
      - {series: 'groundswell_component_alert_level{instance="a",component="web"}', values: 3x10}
      - {series: 'groundswell_component_alert_level{instance="b",component="web"}', values: 3x10}
      - {series: 'groundswell_component_alert_level{instance="c",component="web"}', values: 2x10}
      - {series: 'groundswell_service_steps_total{instance="a",case="failure"}', values: 0 1x10}
      - {series: 'groundswell_service_steps_total{instance="a",case="heal_restart"}', values: 0 1x10}
      - {series: 'groundswell_service_steps_total{instance="b",case="failure"}', values: 4x10}
      - {series: 'groundswell_service_steps_total{instance="b",case="switch"}', values: 0+1x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="GroundswellComponentUnhealthy",instance="a",component="web"}', value: 1}
          - {labels: '{alertname="GroundswellComponentCritical",instance="b",component="web"}', value: 1}
          - {labels: '{alertname="GroundswellServiceTrouble",instance="a",case="failure"}', value: 1}
          - {labels: '{alertname="GroundswellServiceTrouble",instance="a",case="heal_restart"}', value: 1}

  - name: disks, tokens and jobs
    interval: 1m
    input_series:
      - {series: 'groundswell_running_out{instance="a",what="disk"}', values: 2x15}
      - {series: 'groundswell_running_out{instance="b",what="disk"}', values: 0x15}
      - {series: 'groundswell_running_out{instance="a",what="token"}', values: 0x15}
      - {series: 'groundswell_running_out{instance="b",what="token"}', values: 1x15}
      - {series: 'groundswell_running_out{instance="b",what="policy"}', values: 1x15}
      - {series: 'groundswell_maintenance_last_run_ok{instance="a",name="backup"}', values: 0x15}
      - {series: 'groundswell_maintenance_last_run_ok{instance="b",name="backup"}', values: 1x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="GroundswellDiskRunningOut",instance="a",what="disk"}', value: 1}
          - {labels: '{alertname="GroundswellTokenExpiresSoon",instance="b",what="token"}', value: 1}
          - {labels: '{alertname="GroundswellMaintenanceFailed",instance="a",name="backup"}', value: 1}

  - name: notifications fail, or wait without failing
    interval: 1m
    input_series:
      - {series: 'groundswell_notifications_failing{instance="a",receiver="chat"}', values: 1x40}
      - {series: 'groundswell_notifications_failing{instance="b",receiver="chat"}', values: 1x40}
      - {series: 'groundswell_notifications_waiting{instance="a",receiver="chat"}', values: 5x40}
      - {series: 'groundswell_notifications_failing{instance="a",receiver="slow"}', values: 0x40}
      - {series: 'groundswell_notifications_waiting{instance="a",receiver="slow"}', values: 5x40}
      - {series: 'groundswell_notifications_failing{instance="a",receiver="mail"}', values: 1 1 0x38}
      - {series: 'groundswell_notifications_waiting{instance="a",receiver="mail"}', values: 5 5 0x38}
    promql_expr_test:
      - expr: *firing
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="GroundswellNotificationsFailing",receiver="chat"}', value: 1}
          - {labels: '{alertname="GroundswellNotificationsWaiting",receiver="slow"}', value: 1}

  - name: the history fails, or waits without failing
    interval: 1m
    input_series:
      - {series: 'groundswell_history_failing{instance="a"}', values: 1x20}
      - {series: 'groundswell_history_unwritten_entries{instance="a"}', values: 9x20}
      - {series: 'groundswell_history_failing{instance="b"}', values: 0x20}
      - {series: 'groundswell_history_unwritten_entries{instance="b"}', values: 9x20}
      - {series: 'groundswell_history_unwritten_entries{instance="c"}', values: 9 9 0x18}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="GroundswellHistoryFailing",instance="a"}', value: 1}
          - {labels: '{alertname="GroundswellHistoryWaiting",instance="b"}', value: 1}

  - name: security updates are pending, kept back or unknown
    interval: 5m
    input_series:
      - {series: 'groundswell_os_security_updates_pending{instance="a"}', values: 1x300}
      - {series: 'groundswell_os_security_updates_kept_back{instance="a"}', values: 0x300}
      - {series: 'groundswell_os_security_updates_pending{instance="b"}', values: 1x300}
      - {series: 'groundswell_os_security_updates_kept_back{instance="b"}', values: 1x300}
      - {series: 'groundswell_os_updates_known{instance="b"}', values: 1x300}
      - {series: 'groundswell_os_updates_known{instance="c"}', values: 0x300}
    promql_expr_test:
      - expr: *firing
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="GroundswellSecurityUpdatesKeptBack"}', value: 1}
          - {labels: '{alertname="GroundswellUpdatesUnknown"}', value: 1}
      # Evaluating a whole week would take minutes.
      - expr: count by (alertname) (ALERTS{alertstate="pending"})
        eval_time: 25h
        exp_samples:
          - {labels: '{alertname="GroundswellSecurityUpdatesPending"}', value: 1}
