# A scrape job for a Prometheus in the same Kubernetes cluster. The Helm chart of Prometheus takes it as
# extraScrapeConfigs. The alerts and the dashboard need the job name `quorate`, which jobs based on the annotations
# prometheus.io/* do not have.
scrape_configs:
  - job_name: quorate
    # Grafana assumes this interval unless its data source sets another.
    scrape_interval: 15s
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      # The metrics port of the members.
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name, __meta_kubernetes_pod_container_port_name]
        regex: quorate;metrics
        action: keep
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
      # Separates the clusters of several namespaces.
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
  # The continuous backup of the Helm chart. It needs another job name, because it is not a member.
  - job_name: quorate-backup
    scrape_interval: 15s
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name, __meta_kubernetes_pod_container_port_name]
        regex: quorate;backup-metrics
        action: keep
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
