# Each agent needs `metrics = "ADDRESS:9746"` in its agent.toml, on an address that Prometheus can reach.
global:
  scrape_interval: 30s
  evaluation_interval: 30s

rule_files:
  - alerts.yaml

scrape_configs:
  - job_name: groundswell
    static_configs:
      - targets: ["web-1.example.com:9746", "web-2.example.com:9746"]
        # Optional. It keeps several fleets apart in the alerts and the dashboard.
        labels:
          fleet: production
