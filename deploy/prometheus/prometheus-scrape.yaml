# Part of prometheus.yml: reads the metrics of `lockdoctor serve`. Rules for them are in prometheus-rules.yaml.
scrape_configs:
  - job_name: lockdoctor
    scrape_interval: 30s
    static_configs:
      - targets: ["127.0.0.1:9817"]
    # With a --web-config that has TLS and passwords:
    # scheme: https
    # tls_config: {ca_file: /etc/prometheus/lockdoctor-ca.pem}
    # basic_auth: {username: prometheus, password_file: /etc/prometheus/lockdoctor-password}
