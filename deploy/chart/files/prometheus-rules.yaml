# Alerts for `lockdoctor check --textfile` (through node_exporter) and for `lockdoctor serve`.
# Load this file with rule_files in prometheus.yml. The durations suit a check every five minutes.
# The runbook for each verdict is in docs/verdicts.md. Replace https://example.org/lockdoctor with
# the URL of your copy of the docs:
#   sed -i 's|https://example.org/lockdoctor|https://wiki.internal/lockdoctor|' prometheus-rules.yaml
#
# The [3m] ranges keep an alert firing while its exporter restarts, and must be longer than the
# scrape interval. keep_firing_for would do the same, but does not load before Prometheus 2.42.
groups:
  - name: lockdoctor
    rules:
      # One alert per lock, for its worst finding. Findings that name no lock (a session leak, a
      # pile-up, or locks beyond the 100 that are named) get one alert per prefix and verdict.
      # Anyone who can write to etcd chooses a lock's name. So the summary drops what would mention
      # people in a chat, and a name appears in a command only if it is safe to paste.
      # The summary also looks up lockdoctor_lock_blocking with the alert's labels. That series is
      # missing if a lock's waiters cannot be seen, and the summary then says nothing about them.
      # For a session leak, it looks up the count and the lock in lockdoctor_session_leak_leases.
      #
      # For example a leaked lock with waiters, a deadlock, or a large session leak.
      - alert: EtcdLockFindingCritical
        expr: >-
          min_over_time(lockdoctor_lock_finding{severity="critical"}[3m]) == 1
          or (max_over_time(lockdoctor_findings{severity="critical"}[3m]) > 0
          unless ignoring (lock) min_over_time(lockdoctor_lock_finding[3m]))
        labels:
          severity: critical
        annotations:
          summary: >-
            {{ $same := "" }}
            {{- range $name, $text := $labels }}{{ if match "^\\w+$" $name }}{{ $same = printf "%s%s=%q," $same $name $text }}{{ end }}{{ end }}
            {{- $leak := printf "topk(1, max_over_time(lockdoctor_session_leak_leases{%s}[3m]))" $same | query }}
            {{- if $labels.lock }}{{ $labels.lock | reReplaceAll "[@<]" "?" }}: {{ else if not $leak }}{{ $value }} x {{ end }}
            {{- $labels.verdict }} in etcd {{ $labels.cluster }}
            {{- if and $labels.prefix (not $labels.lock) }} under {{ $labels.prefix }}{{ end }}
            {{- range $leak }}: {{ value . | printf "%.0f" }} keyless leases
            {{- with label "lock" . }}, some left by waiters on {{ reReplaceAll "[@<]" "?" . }}{{ end }}{{ end }}
            {{- if $labels.lock }}
            {{- with printf "max_over_time(lockdoctor_lock_blocking{%s}[3m])" $same | query }}
            {{- if . | first | value }}, blocking other clients{{ else }}, no waiters seen{{ end }}{{ end }}{{ end }}
          description: >-
            Run `lockdoctor {{ if match "^[\\w/][\\w/.:-]*$" $labels.lock }}show {{ $labels.lock }}{{ else }}scan{{ end }}`
            on {{ $labels.instance }} to see the holder and its waiters.
            Add the service's --config, and its --cluster if it has one.
          runbook_url: "https://example.org/lockdoctor/docs/verdicts.md#{{ $labels.verdict }}"

      # For example a suspect or blocking lock, a lock pile-up, or a duplicate registration.
      # There is no `for`, because lockdoctor has already waited before it reports a warning.
      - alert: EtcdLockFindingWarning
        expr: >-
          min_over_time(lockdoctor_lock_finding{severity="warning"}[3m]) == 1
          or (max_over_time(lockdoctor_findings{severity="warning"}[3m]) > 0
          unless ignoring (lock) min_over_time(lockdoctor_lock_finding[3m]))
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ $same := "" }}
            {{- range $name, $text := $labels }}{{ if match "^\\w+$" $name }}{{ $same = printf "%s%s=%q," $same $name $text }}{{ end }}{{ end }}
            {{- $leak := printf "topk(1, max_over_time(lockdoctor_session_leak_leases{%s}[3m]))" $same | query }}
            {{- if $labels.lock }}{{ $labels.lock | reReplaceAll "[@<]" "?" }}: {{ else if not $leak }}{{ $value }} x {{ end }}
            {{- $labels.verdict }} in etcd {{ $labels.cluster }}
            {{- if and $labels.prefix (not $labels.lock) }} under {{ $labels.prefix }}{{ end }}
            {{- range $leak }}: {{ value . | printf "%.0f" }} keyless leases
            {{- with label "lock" . }}, some left by waiters on {{ reReplaceAll "[@<]" "?" . }}{{ end }}{{ end }}
            {{- if $labels.lock }}
            {{- with printf "max_over_time(lockdoctor_lock_blocking{%s}[3m])" $same | query }}
            {{- if . | first | value }}, blocking other clients{{ else }}, no waiters seen{{ end }}{{ end }}{{ end }}
          description: >-
            Run `lockdoctor {{ if match "^[\\w/][\\w/.:-]*$" $labels.lock }}show {{ $labels.lock }}{{ else }}scan{{ end }}`
            on {{ $labels.instance }} to see the holder and its waiters.
            Add the service's --config, and its --cluster if it has one.
          runbook_url: "https://example.org/lockdoctor/docs/verdicts.md#{{ $labels.verdict }}"

      # etcd refuses new locks (NOSPACE) or every write (CORRUPT).
      - alert: EtcdLockClusterAlarm
        expr: max_over_time(lockdoctor_etcd_alarm[3m]) == 1
        labels:
          severity: critical
        annotations:
          summary: "etcd {{ $labels.cluster }} has raised the {{ $labels.alarm }} alarm, so no lock can be acquired"
          description: Fix this before you look at locks. `etcdctl alarm list` names the members.
          runbook_url: "https://example.org/lockdoctor/docs/runbook.md#etcd-has-raised-an-alarm"

      # `serve` keeps running on its previous config, and may not start with the new one.
      - alert: EtcdLockReloadFailed
        expr: lockdoctor_config_last_reload_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "lockdoctor on {{ $labels.instance }} could not reload its config"
          description: The previous config is still in effect. The server's log says what is wrong.
          runbook_url: "https://example.org/lockdoctor/docs/guides/serve.md#reloading"

      # etcd is unreachable, a request was denied, or the check timed out.
      - alert: EtcdLockCheckUnknown
        expr: >-
          lockdoctor_up == 0 or lockdoctor_status == 3
          or max_over_time(lockdoctor_up[3m]) == 0 or min_over_time(lockdoctor_status[3m]) == 3
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "lockdoctor on {{ $labels.instance }} cannot fully scan etcd {{ $labels.cluster }}"
          description: Run `lockdoctor check` there; its status line says what failed.
          runbook_url: "https://example.org/lockdoctor/docs/runbook.md#the-check-is-unknown"

      # The timer or its machine has stopped, and the other gauges are stale.
      - alert: EtcdLockCheckStale
        expr: time() - lockdoctor_last_run_timestamp_seconds > 900
        labels:
          severity: warning
        annotations:
          summary: "lockdoctor on {{ $labels.instance }} has not run for 15 minutes"
          runbook_url: "https://example.org/lockdoctor/docs/runbook.md#the-check-does-not-run"

      # Prometheus cannot scrape `serve`, or the node_exporter with a check's textfile. Their alerts
      # then resolve, although the findings may remain. A target is known by its job's name, or else
      # by the metrics that it had in the last day.
      - alert: EtcdLockTargetDown
        expr: >-
          up{job=~".*lockdoctor.*"} == 0
          or (up == 0 and on (job, instance) count_over_time(lockdoctor_up[1d]))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape lockdoctor on {{ $labels.instance }}"
          description: Its alerts have resolved, but their locks may still be stuck.
          runbook_url: "https://example.org/lockdoctor/docs/runbook.md#the-check-does-not-run"

      # No metrics at all. Remove this rule if lockdoctor does not always run.
      - alert: EtcdLockCheckAbsent
        expr: absent(lockdoctor_up)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus has no lockdoctor metrics"
          runbook_url: "https://example.org/lockdoctor/docs/runbook.md#the-check-does-not-run"

      # A check times out with UNKNOWN after 30s.
      - alert: EtcdLockCheckSlow
        expr: lockdoctor_duration_seconds > 20
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "A lockdoctor check on {{ $labels.instance }} takes {{ $value | humanizeDuration }}"
          runbook_url: "https://example.org/lockdoctor/docs/runbook.md#the-check-is-unknown"
