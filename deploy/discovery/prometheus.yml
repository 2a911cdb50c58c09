# Scrapes the ready instances of `web`, on a machine whose agent has metrics = "127.0.0.1:9746".
scrape_configs:
  - job_name: web
    http_sd_configs:
      # ?port=NAME chooses another port than the first.
      - url: http://127.0.0.1:9746/v1/targets/web
        refresh_interval: 5s
