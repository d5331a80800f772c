# Example Prometheus configuration for two data nodes. Ports come from twofold.toml: web_port of management nodes, port of
# data nodes, metrics_port of API nodes.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: twofold
    # If the nodes use TLS (docs/operating/security.md):
    # scheme: https
    # tls_config: {ca_file: client/ca.pem, cert_file: client/cert.pem, key_file: client/key.pem}
    static_configs:
      - targets:
          - mgm1:1188
          - data1:2202
          - data2:2202
          - api1:9464
        # The alerts and the dashboard use this label to distinguish clusters.
        labels:
          cluster: local
