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

      - alert: GnatsdMemberMissing
        expr: gnatsd_member_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }} cannot reach the member {{ $labels.member }}."
          description: >-
            Their clients miss each other's messages. If that server was removed for good, reload the configuration of the others.

      - alert: GnatsdRouteDown
        expr: gnatsd_routes_down > 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }} cannot reach {{ $value }} of its configured routes."
          description: Its clients may miss messages of other servers. The page at / shows the last error.

      - alert: GnatsdSlowConsumers
        expr: increase(gnatsd_slow_consumers_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }} has closed slow consumers, which have lost messages."
          description: The page at / names them among the closed connections.

      - alert: GnatsdShardSaturated
        expr: rate(gnatsd_shard_busy_seconds_total[5m]) > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Shard {{ $labels.shard }} of {{ $labels.server_id }} is {{ $value | humanizePercentage }} busy."
          description: It delays its own clients and the publishers that send to it, even if other CPUs are idle.

      - alert: GnatsdConnectionLimit
        expr: gnatsd_varz_connections / (gnatsd_varz_max_connections > 0) > 0.9
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }} uses {{ $value | humanizePercentage }} of max_connections."

      - alert: GnatsdRefusedLogins
        expr: increase(gnatsd_refused_logins_total[5m]) > 10
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }} keeps refusing logins."
          description: The log has the address and the user of each one.

      - alert: GnatsdReloadFailed
        expr: gnatsd_last_reload_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }} has refused its new configuration, and runs with the old one."
          description: The log names the mistake. The server may not start again with this file.

      - alert: GnatsdCertificateExpiring
        expr: gnatsd_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.listener }} certificate of {{ $labels.server_id }} has less than 14 days left."
          description: Replace its files, and reload the configuration.

  - name: gnatsd-streams
    rules:
      - alert: GnatsdDiskFull
        expr: gnatsd_jetstream_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }} refuses messages for streams, because its disk is full."
          description: Free space, or purge a stream. No restart is needed.

      - alert: GnatsdStreamFailed
        expr: gnatsd_jetstream_failed_streams > 0 or gnatsd_jetstream_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }} has streams that do not work."
          description: The log has the reason. After a failed sync, check the disk and restart the server.

      - alert: GnatsdMessagesLost
        expr: gnatsd_jetstream_lost_msgs_total > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server_id }} has found {{ $value }} stored messages damaged or missing."
          description: The log names them. Check the disk.

      - alert: GnatsdMessagesRefused
        expr: increase(gnatsd_jetstream_refused_msgs_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.server_id }} has refused messages for streams, because too many were waiting."
          description: The disk hangs, or is too slow for the publishers.
