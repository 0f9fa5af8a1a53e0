# Prometheus alerting rules for the files that --metrics-file writes. See `orchestrator help monitoring`.
# The limits suit daily backups and certificate checks, and a `status` every few minutes. Adjust them to your schedules.
groups:
  - name: orchestrator-backups
    rules:
      - alert: OrchestratorBackupMissed
        expr: time() - orchestrator_etcd_backup_last_success_timestamp_seconds > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "The last etcd backup of {{ $labels.cluster }} is {{ $value | humanizeDuration }} old."
          description: "Check `orchestrator schedule show` and `orchestrator runs`."
      - alert: OrchestratorBackupFailed
        expr: orchestrator_etcd_backup_last_attempt_success == 0
        labels: {severity: warning}
        annotations:
          summary: "The last attempt to back up etcd of {{ $labels.cluster }} failed."
          description: "Check `orchestrator runs`, or repeat the backup to see why it was refused."
      # Remove this rule if you do not back up etcd. With several clusters, add a copy for each `ca` label.
      - alert: OrchestratorBackupMetricsMissing
        expr: absent(orchestrator_etcd_backup_last_success_timestamp_seconds)
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "Prometheus knows of no successful etcd backup."
          description: "Check that the backup runs with a metrics file, and that node_exporter reads it."

  - name: orchestrator-runs
    rules:
      # Exit code 4 is a pause or a hold.
      - alert: OrchestratorRunFailed
        expr: orchestrator_run_exit_code != 0 != 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.command }}{{ with $labels.playbook }} {{ . }}{{ end }} exited with code {{ $value }}."
          description: "Check `orchestrator runs`, or repeat the command with --dry-run to see why it was refused."
      # The label `progress` changes with each node, which restarts the time.
      - alert: OrchestratorRunStuck
        expr: orchestrator_status_run_active == 1
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: "Run {{ $labels.run }} on {{ $labels.context }} is not making progress."
          description: "`orchestrator status` shows who started it."
      - alert: OrchestratorRunKilled
        expr: orchestrator_status_run_active == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Run {{ $labels.run }} on {{ $labels.context }} no longer renews its lock."
          description: "On the machine that started it, run `orchestrator resume {{ $labels.run }}`."
      - alert: OrchestratorRunLeftStopped
        expr: time() - orchestrator_status_run_stopped_timestamp_seconds > 26 * 3600
        labels: {severity: warning}
        annotations:
          summary: "Run {{ $labels.run }} on {{ $labels.context }} stopped {{ $value | humanizeDuration }} ago."
          description: "Resume it, or close it with `orchestrator undo {{ $labels.run }} --abandon`."
      - alert: OrchestratorHoldForgotten
        expr: time() - orchestrator_status_hold_timestamp_seconds > 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: "Maintenance of {{ $labels.context }} has been held for {{ $value | humanizeDuration }}."
          description: "`orchestrator status` shows who held it, and why."
      - alert: OrchestratorStatusStale
        expr: time() - orchestrator_status_timestamp_seconds > 3600
        labels: {severity: warning}
        annotations:
          summary: "The status of {{ $labels.context }} is {{ $value | humanizeDuration }} old."
          description: "Alerts about runs and holds depend on it. Check its timer, and `orchestrator doctor`."

  - name: orchestrator-certificates
    rules:
      - alert: OrchestratorCertificateExpiring
        expr: orchestrator_certificates_expiration_timestamp_seconds{rotates="false"} - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} of {{ $labels.context }} expires within 30 days, or has expired."
          description: "Check `orchestrator certificates`."
      - alert: OrchestratorCertificateNotRotated
        expr: orchestrator_certificates_expiration_timestamp_seconds{rotates="true"} - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The kubelet on {{ $labels.node }} has not rotated {{ $labels.path }}."
          description: "Check the kubelet's log, and look for pending CertificateSigningRequests."
      - alert: OrchestratorApiCertificateExpiring
        expr: orchestrator_status_api_server_certificate_expiration_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The API server's certificate of {{ $labels.context }} expires within 30 days, or has expired."
          description: "Check `orchestrator certificates`."
      - alert: OrchestratorCredentialsExpiring
        expr: orchestrator_status_credentials_expiration_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The credentials for {{ $labels.context }} expire within 30 days, or have expired."
          description: "Replace the kubeconfig that the scheduled commands use."
      - alert: OrchestratorCertificatesUnchecked
        expr: time() - orchestrator_certificates_timestamp_seconds > 50 * 3600 or orchestrator_certificates_unread > 0
        labels: {severity: warning}
        annotations:
          summary: "Some certificates of {{ $labels.context }} have not been checked."
          description: "Check the timer, and `orchestrator certificates`."

  - name: orchestrator-rollouts
    rules:
      # Without `state`, so that a change from one problem to another does not restart the time.
      - alert: OrchestratorRolloutNeedsAttention
        expr: |
          max without (state) (
            orchestrator_rollout_state{state=~"approval|unhealthy|unproven|failed|refused|stopped"}
          ) == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Rollout {{ $labels.rollout }} needs an approval or a repair."
          description: "Check `orchestrator runs show rollout`."
      - alert: OrchestratorRolloutTimerStopped
        expr: |
          time() - orchestrator_rollout_timestamp_seconds > 12 * 3600
          unless ignoring (state) orchestrator_rollout_state{state=~"finished|abandoned"} == 1
        labels: {severity: warning}
        annotations:
          summary: "No call of rollout {{ $labels.rollout }} has ended for {{ $value | humanizeDuration }}."
          description: "Check its timer. If the rollout is no longer needed, delete its metrics file."
