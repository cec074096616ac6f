# Scrapes a swarmlet cluster. Put swarmlet-rules.yml into the same directory.
global:
  # The rules assume these intervals, or shorter ones.
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - swarmlet-rules.yml

scrape_configs:
  - job_name: swarmlet
    static_configs:
      # List every host. Add another entry like this one for each further cluster.
      - targets: ["host1:2378", "host2:2378", "host3:2378"]
        labels:
          cluster: production

# Without an Alertmanager, alerts appear only on the page of Prometheus.
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: ["localhost:9093"]
