# A scrape configuration for Prometheus. The rules and the dashboard in this directory need the job name `quorate`. For
# Kubernetes, see kubernetes/prometheus.yaml.
global:
  # Grafana assumes this interval unless its data source sets another.
  scrape_interval: 15s
rule_files: [alerts.yaml]

scrape_configs:
  - job_name: quorate
    static_configs:
      - targets: ["10.0.0.1:2379", "10.0.0.2:2379", "10.0.0.3:2379"]
        # For several clusters, add one such entry per cluster. The alerts and the dashboard separate them by this
        # label. labels: {namespace: production}
    # For members with TLS. `quoratectl cert init --client=prometheus` creates these files in certs/prometheus. Without
    # --client-cert-auth only ca_file is needed.
    # scheme: https
    # tls_config:
    #   ca_file: /etc/prometheus/quorate/ca.crt
    #   cert_file: /etc/prometheus/quorate/tls.crt
    #   key_file: /etc/prometheus/quorate/tls.key

  # The node exporter with --collector.textfile.directory=/backup reports the age of `quoratectl backup run`.
  - job_name: node
    static_configs:
      - targets: ["10.0.0.1:9100"]
