"""Installs an agent as the manual says, and releases to it."""
import json
import re
import socket
import subprocess
import time
from pathlib import Path

PLAN = "ladder = [{ permille = 1000 }]\nbake_s = 0\nrevert_spread_s = 0\n"


def run(command):
    done = subprocess.run(command, shell=True, capture_output=True, text=True)
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def until(holds, pause=0.05, limit=120):
    """Returns the seconds that it took."""
    began = time.monotonic()
    while not holds():
        assert time.monotonic() - began < limit, run("swell status; journalctl -n 60")
        time.sleep(pause)
    return time.monotonic() - began


def install(components):
    run("swell fleet init --name shop")
    node = re.search(r"node +(\S+)", run("swell identity --data /var/lib/groundswell"))[1]
    run(f"swell fleet enrol {node} && install -D fleet/fleet.bundle /etc/groundswell/fleet.bundle")
    Path("/etc/groundswell/agent.toml").write_text(
        "data = '/var/lib/groundswell'\nfleet = 'fleet.bundle'\nlisten = ['/ip4/127.0.0.1/tcp/7946']\n" + components
    )
    run("systemctl enable --now groundswell")


def publish(name, version, files, plan="trial_s = 2"):
    tree = Path(f"{name}-{version}")
    tree.mkdir(exist_ok=True)
    for file, text in files.items():
        (tree / file).write_text(text)
        (tree / file).chmod(0o755 if text.startswith("#!") else 0o644)
    Path("plan.toml").write_text(PLAN + plan)
    run(
        f"swell release build --component {name} --release-version {version} --tree {tree} --plan plan.toml"
        f" --socket /var/lib/groundswell/agent.sock --out {tree}.release"
        f" && swell release sign {tree}.release --key fleet/keys/release.key && swell release publish {tree}.release"
    )


def publish_web(name, version, port, definition="", settings="", **more):
    files = {
        "server": "#!/bin/sh\nexec swell demo-service .\n",
        "service.toml": f"version = '{version}'\n{settings}",
        "component.toml": f"run = ['./server']\nuser = 'www-data'\nports.http = {port}\nready.notify = true\n{definition}",
    }
    publish(name, version, files, **more)


def status():
    return json.loads(run("swell status --json"))


def confirmed():
    return {one["component"]: (one["installed"]["anchor"] or {}).get("version") for one in status()["node"]["components"]}


def get(port):
    """The version that answers, or None. Never retries."""
    try:
        with socket.create_connection(("127.0.0.1", port), timeout=10) as connection:
            connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
            answer = connection.makefile("rb").read().decode()
    except OSError:
        return None
    return answer.split()[-1] if answer.startswith("HTTP/1.1 200") else None
