# Alert rules for Prometheus. They expect the job `gnatsd`, and the default `metrics_prefix`.

groups:
  - name: gnatsd
    rules:
      - alert: GnatsdDown
        expr: up{job="gnatsd"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer."

      - alert: GnatsdShardSaturated
        expr: rate(gnatsd_shard_busy_seconds_total[5m]) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.server_id }} is {{ $value | humanizePercentage }} busy."
          description: It delays its own clients and the publishers that send to it, even if other CPUs are idle.

      - alert: GnatsdRefusedLogins
        expr: increase(gnatsd_refused_logins_total[5m]) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }} keeps refusing logins."
          description: The log has the address and the user of each one.

  # The server's list of causes is the source of these rules.
  - name: gnatsd-causes
    rules:
