# Prometheus for servers with the monitoring port 8222:
#   prometheus --config.file=configs/prometheus.yml
# grafana-board.json is a board for Grafana that shows these series.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - prometheus-alerts.yml

scrape_configs:
  - job_name: gnatsd
    static_configs:
      - targets: ["localhost:8222"]
    # With `http_base_path: "/nats"`:
    #   metrics_path: /nats/metrics
    # With a user and a password in `http_authorization`:
    #   basic_auth: { username: prometheus, password_file: /etc/prometheus/gnatsd-password }
    # With a token:
    #   authorization: { credentials_file: /etc/prometheus/gnatsd-token }
