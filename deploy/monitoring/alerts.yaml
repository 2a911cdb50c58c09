# Alert rules for agents scraped as the job `groundswell`. Test them with `promtool test rules alerts.test.yaml`.
groups:
  # Every agent reports these, so they are folded into one alert for each value of the optional target label `fleet`.
  - name: groundswell-fleet
    rules:
      - alert: GroundswellRolloutNeedsOperator
        expr: max by (fleet, component, version) (groundswell_rollout_needs_operator) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The rollout of {{ $labels.component }} {{ $labels.version }} is held or needs an approval
          description: Run `swell rollout explain {{ $labels.component }}` for the reason and the command that helps.

      - alert: GroundswellRolloutStopped
        expr: max by (fleet) (increase(groundswell_rollouts_ended_total{case="stopped"}[30m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A rollout was stopped, and its machines revert
          description: >-
            Find it with `swell rollout list`. `swell rollout show` has each machine's reason. Then release a fix.

      # The pause leaves the voters time to recall it, which counts as a stop.
      - alert: GroundswellReleaseFailed
        expr: max by (fleet, component, version) (groundswell_rollout_failed_machines) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.component }} {{ $labels.version }} has failed since its rollout'
          description: '`swell status` says where and why. Run `swell rollback {{ $labels.component }}`, or deploy a fix.'

      - alert: GroundswellUrgentReleasePinned
        expr: >-
          max by (fleet, component, version) (
            groundswell_rollout_blocking_pins{lane="critical"} or groundswell_rollout_blocking_pins{kind="security-patch"}
          ) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Pins keep the urgent release {{ $labels.component }} {{ $labels.version }} from machines
          description: '`swell rollout explain {{ $labels.component }}` names the pins. Lift them with `swell unpin`.'

      # A rollout under way excuses the difference, however long its plan is.
      - alert: GroundswellVersionsDiffer
        expr: >-
          count by (fleet, component) (count by (fleet, component, version) (groundswell_component_info)) > 1
          unless on (fleet, component) groundswell_rollout_hold{reason!~"paused|superseded"}
        for: 6h
        labels: {severity: info}
        annotations:
          summary: '{{ $labels.component }} runs in {{ $value }} versions, and no rollout is under way'
          description: >-
            Look for a pin or a paused rollout in `swell status`, or run
            `swell rollout explain {{ $labels.component }}` on a machine that is behind.

      - alert: GroundswellPinEndsSoon
        expr: max by (fleet, component, node, ring) (groundswell_pin_ends_timestamp_seconds) - time() < 86400
        for: 5m
        labels: {severity: info}
        annotations:
          summary: A pin on {{ or $labels.component "all components" }} ends in {{ $value | humanizeDuration }}
          description: >-
            Its machines then catch up. See `swell pins`; to renew it, repeat its `swell pin` with a later `--until`.

      # `max`, because an agent that is behind still reports the policy before a rotation.
      - alert: GroundswellPolicyExpiresSoon
        expr: max by (fleet) (groundswell_policy_expires_timestamp_seconds > 0) - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The fleet's policy expires within 30 days, or has expired
          description: Run `swell fleet rotate` where the keys are.

      - alert: GroundswellFleetAlarm
        expr: max by (fleet, case) (increase(groundswell_alarms_total{case=~"conflict|pin_lost"}[30m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Agents raised the alarm {{ $labels.case }}
          description: >-
            An agent's log has the details. After `conflict`, find out who signed the documents that contradict each
            other. After `pin_lost`, set the replaced pin again if it is needed.

      - alert: GroundswellNotificationsFailing
        expr: count by (fleet, receiver) (groundswell_notifications_failing == 1)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Notifications to {{ $labels.receiver }} fail on {{ $value }} of the machines
          description: >-
            Read the error in the log of an agent whose `groundswell_notifications_failing` is 1, and check the
            receiver's address and credentials.

      - alert: GroundswellNotificationsWaiting
        expr: >-
          sum by (fleet, receiver) (min_over_time(groundswell_notifications_waiting[5m])) > 0
          unless on (fleet, receiver) groundswell_notifications_failing == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Notifications to {{ $labels.receiver }} have been queued for 30 minutes
          description: Check whether the receiver is slow or limits its rate, and send it fewer messages.

  - name: groundswell-machine
    rules:
      - alert: GroundswellAgentDown
        expr: up{job="groundswell"} == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The agent on {{ $labels.instance }} does not answer
          description: >-
            Check the machine, the agent's log and its `metrics` address. If the machine is gone for good, run
            `swell fleet retire` and remove the target.

      - alert: GroundswellAgentIsolated
        expr: groundswell_links == 0 unless groundswell_census_members == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The agent on {{ $labels.instance }} has no link to a peer
          description: Open 7946/udp and 7946/tcp, and check `bootstrap` in its agent.toml.

      - alert: GroundswellClockWrong
        expr: groundswell_clock_ahead_seconds
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} differs from the fleet's by {{ $value | humanizeDuration }}
          description: Set the clock, and check the machine's time service.

      # The other cases belong to GroundswellClockWrong and GroundswellFleetAlarm.
      - alert: GroundswellAgentAlarm
        expr: increase(groundswell_alarms_total{case!~"clock|conflict|pin_lost"}[30m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The agent on {{ $labels.instance }} raised the alarm {{ $labels.case }}
          description: >-
            Its log has the details. After `cloned`, give one of the two machines a new key. After `needs_agent`,
            update the agent. After `freeze_suspected`, check that it reaches the other machines.

      - alert: GroundswellComponentUnhealthy
        expr: groundswell_component_healthy == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.component }} fails its probes on {{ $labels.instance }}'
          description: Read the reason in `swell status` there, then `swell logs {{ $labels.component }}`.

      - alert: GroundswellMachineBehind
        expr: max without (reason) (groundswell_component_behind{reason!~"pinned|window"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} lacks {{ $labels.component }} {{ $labels.version }}, which is done'
          description: Read the reason in `swell status`. `swell component start {{ $labels.component }}` there tries at once.

      # A failing probe is critical too, but has the alert above.
      - alert: GroundswellComponentCritical
        expr: groundswell_component_alert_level == 3 unless groundswell_component_healthy == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A stop or hold rule of {{ $labels.component }} fires on {{ $labels.instance }}
          description: Find the rule in `swell status` there, then read `swell logs {{ $labels.component }}`.

      - alert: GroundswellServiceTrouble
        expr: increase(groundswell_service_steps_total{case=~"failure|heal_.+"}[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A component on {{ $labels.instance }} failed or needed healing ({{ $labels.case }})
          description: Find the component in the agent's log, then read its output with `swell logs`.

      - alert: GroundswellRestoreUnsaved
        expr: groundswell_restore_unsaved == 1
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: The restored data of {{ $labels.component }} on {{ $labels.instance }} has no snapshot or no copy
          description: >-
            Losing that machine may undo the restore. Remove the cause that `swell status` names, and do not repeat
            the restore.

      - alert: GroundswellDiskRunningOut
        expr: groundswell_running_out{what="disk"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A disk of {{ $labels.instance }} is running out of space or inodes
          description: '`swell status` there names the disk. Make room, for example with `swell component clean`.'

      - alert: GroundswellTokenExpiresSoon
        expr: groundswell_running_out{what="token"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The token of the guest {{ $labels.instance }} expires within 14 days
          description: Give it a new token from `swell fleet token --guest`, or it loses its links.

      - alert: GroundswellMaintenanceFailed
        expr: groundswell_maintenance_last_run_ok == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The job {{ $labels.name }} failed or was missed on {{ $labels.instance }}
          description: See `swell maintenance list` there, and repeat it with `swell maintenance run {{ $labels.name }}`.

      - alert: GroundswellSecurityUpdatesPending
        expr: count by (fleet) (groundswell_os_security_updates_pending > groundswell_os_security_updates_kept_back)
        for: 8d
        labels: {severity: warning}
        annotations:
          summary: Security updates have been pending for over a week, now on {{ $value }} machines
          description: Run `swell fleet upgrade --security`, or find out why your weekly run leaves it out.

      - alert: GroundswellSecurityUpdatesKeptBack
        expr: count by (fleet) (groundswell_os_security_updates_kept_back > 0)
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: Security updates are kept back on {{ $value }} machines
          description: '`swell status` names the packages, and what keeps them back.'

      - alert: GroundswellUpdatesUnknown
        expr: count by (fleet) (groundswell_os_updates_known == 0)
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: apt fails on {{ $value }} machines, so security updates may be missed
          description: '`swell status` has the error. Mend the repository, or remove its source.'

      - alert: GroundswellHistoryFailing
        expr: groundswell_history_failing == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The agent on {{ $labels.instance }} cannot write its history
          description: Read the error in its log, and check the free space and permissions of its data folder.

      - alert: GroundswellHistoryWaiting
        expr: groundswell_history_unwritten_entries > 0 unless groundswell_history_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} entries of the history wait for the disk on {{ $labels.instance }}'
          description: Check whether the disk of the agent's data folder is slow or hangs.
