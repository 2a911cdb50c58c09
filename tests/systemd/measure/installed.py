"""Installs an agent as the manual says, and releases to it."""
import time
from collections.abc import Callable
from pathlib import Path

from harness.checks import Failure, Json, run, shell
from harness.clients import ask
from harness.fleet import Fleet
from harness.waiting import poll

PLAN = "ladder = [{ permille = 1000 }]\nbake_s = 0\nrevert_spread_s = 0\n"
DATA = "/var/lib/groundswell"
fleet = Fleet()


def until(holds: Callable[[], object], pause: float = 0.05, limit: float = 120) -> float:
    """Returns the seconds that it took."""
    began = time.monotonic()
    if not poll(limit, holds, pause):
        raise Failure(f"waited {limit} s in vain: {run('swell', 'status', check=False)}")
    return time.monotonic() - began


def install(components: str) -> None:
    fleet.found()
    fleet.swell("fleet", "enrol", fleet.json("identity", "--data", DATA)["node"])
    shell("install -D fleet/fleet.bundle /etc/groundswell/fleet.bundle")
    Path("/etc/groundswell/agent.toml").write_text(
        f"data = '{DATA}'\nfleet = 'fleet.bundle'\nlisten = ['/ip4/127.0.0.1/tcp/7946']\n{components}"
    )
    shell("systemctl enable --now groundswell")


def publish(name: str, version: str, files: dict[str, str], plan: str = "trial_s = 2") -> None:
    tree = Path(f"{name}-{version}")
    tree.mkdir(exist_ok=True)
    for file, text in files.items():
        (tree / file).write_text(text)
        (tree / file).chmod(0o755 if text.startswith("#!") else 0o644)
    Path("plan.toml").write_text(PLAN + plan)
    fleet.publish(name, version, tree, "--socket", f"{DATA}/agent.sock")


def publish_web(
    name: str, version: str, port: int, definition: str = "", settings: str = "", plan: str = "trial_s = 2"
) -> None:
    common = f"run = ['./server']\nuser = 'www-data'\nports.http = {port}\nready.notify = true\n"
    files = {
        "server": "#!/bin/sh\nexec swell demo-service .\n",
        "service.toml": f"version = '{version}'\n{settings}",
        "component.toml": common + definition,
    }
    publish(name, version, files, plan)


def status() -> Json:
    return fleet.json("status")


def confirmed() -> dict[str, str | None]:
    components = status()["node"]["components"]
    return {one["component"]: (one["installed"]["anchor"] or {}).get("version") for one in components}


def version_at(port: int) -> str | None:
    """The version that answers, if any does."""
    code, body = ask(("127.0.0.1", port), "/", 10)
    return body.split()[-1] if code == 200 else None
