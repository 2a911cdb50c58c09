"""Runs the dashboard's queries on a Prometheus that scrapes real agents."""

import json
import subprocess
import time
import urllib.parse
from pathlib import Path

from harness.checks import REPOSITORY
from harness.clients import ask

DASHBOARD = REPOSITORY / "deploy/monitoring/dashboard.json"
PORT = 9090
VARIABLES = {"$fleet": ".*", "$component": "web", "$__rate_interval": "1m"}
# Streams have no drift, and there is no GPU.
PANELS_WITH_DATA = {
    "Requests",
    "Errors",
    "Latency, 95th percentile",
    "Time to the first token",
    "Time between tokens",
    "Tokens in an answer",
    "Unfinished answers",
}


def start_prometheus(program: str, ports: list[int]) -> None:
    targets = [f"127.0.0.1:{port}" for port in ports]
    job = {"job_name": "groundswell", "scrape_interval": "5s", "static_configs": [{"targets": targets}]}
    Path("prometheus.yml").write_text(json.dumps({"scrape_configs": [job]}))
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address=127.0.0.1:{PORT}"]
    with open("prometheus.log", "w") as log:
        subprocess.Popen([program, *options], stdout=log, stderr=log)


def has_data(query: str) -> bool:
    for name, value in VARIABLES.items():
        query = query.replace(name, value)
    now = time.time()
    parameters = urllib.parse.urlencode({"query": query, "start": now - 3600, "end": now, "step": 5})
    status, body = ask(("127.0.0.1", PORT), f"/api/v1/query_range?{parameters}", 60)
    answer = json.loads(body) if status == 200 else {}
    assert answer.get("status") == "success", f"{query}: {body}"
    return bool(answer["data"]["result"])


def check() -> None:
    filled = set()
    for panel in json.loads(DASHBOARD.read_text())["panels"]:
        for target in panel.get("targets", []):
            if has_data(target["expr"]):
                filled.add(panel["title"])
    print(f"  dashboard: {len(filled)} panels have data")
    assert PANELS_WITH_DATA <= filled, f"these panels are empty: {PANELS_WITH_DATA - filled}"
