# Alerts for `lockdoctor check --textfile` (through node_exporter) and for `lockdoctor serve`.
# Load this file with rule_files in prometheus.yml. The durations suit a check every five minutes.
# The runbook for each verdict is in docs/verdicts.md. Replace https://example.org/lockdoctor with
# the URL of your copy of the docs:
#   sed -i 's|https://example.org/lockdoctor|https://wiki.internal/lockdoctor|' prometheus-rules.yaml
groups:
  - name: lockdoctor
    rules:
      # For example a leaked lock with waiters, a deadlock, or a large session leak.
      - alert: EtcdLockFindingCritical
        expr: lockdoctor_findings{severity="critical"} > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} x {{ $labels.verdict }} in etcd {{ $labels.cluster }}{{ if $labels.prefix }} under {{ $labels.prefix }}{{ end }}"
          description: Run `lockdoctor scan` on {{ $labels.instance }} to see the locks, leases and waiters.
          runbook_url: "https://example.org/lockdoctor/docs/verdicts.md#{{ $labels.verdict }}"

      # For example a suspect or blocking lock, a lock pile-up, or a duplicate registration.
      # It waits for consecutive checks, since a warning may resolve with the next one.
      - alert: EtcdLockFindingWarning
        expr: lockdoctor_findings{severity="warning"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} x {{ $labels.verdict }} in etcd {{ $labels.cluster }}{{ if $labels.prefix }} under {{ $labels.prefix }}{{ end }}"
          description: Run `lockdoctor scan` to see the locks, leases and waiters.
          runbook_url: "https://example.org/lockdoctor/docs/verdicts.md#{{ $labels.verdict }}"

      # etcd is unreachable, a request was denied, or the check timed out.
      - alert: EtcdLockCheckUnknown
        expr: lockdoctor_up == 0 or lockdoctor_status == 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "lockdoctor on {{ $labels.instance }} cannot fully scan etcd {{ $labels.cluster }}"
          description: Run `lockdoctor check` there; its status line says what failed.
          runbook_url: "https://example.org/lockdoctor/docs/operating.md#the-check-is-unknown"

      # The timer or its machine has stopped, and the other gauges are stale.
      - alert: EtcdLockCheckStale
        expr: time() - lockdoctor_last_run_timestamp_seconds > 900
        labels:
          severity: warning
        annotations:
          summary: "lockdoctor on {{ $labels.instance }} has not run for 15 minutes"
          runbook_url: "https://example.org/lockdoctor/docs/operating.md#the-check-does-not-run"

      # No metrics at all. Remove this rule if lockdoctor does not always run.
      - alert: EtcdLockCheckAbsent
        expr: absent(lockdoctor_up)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus has no lockdoctor metrics"
          runbook_url: "https://example.org/lockdoctor/docs/operating.md#the-check-does-not-run"

      # A check times out with UNKNOWN after 30s.
      - alert: EtcdLockCheckSlow
        expr: lockdoctor_duration_seconds > 20
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "A lockdoctor check on {{ $labels.instance }} takes {{ $value | humanizeDuration }}"
          runbook_url: "https://example.org/lockdoctor/docs/operating.md#the-check-is-unknown"
