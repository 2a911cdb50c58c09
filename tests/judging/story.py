"""One update of a shop on real agents with default settings, in a network namespace of its own.

Arguments: the program, a new folder, a story and a site of `run.py`. Prints the result as JSON.
"""

import asyncio
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import asdict
from pathlib import Path
from random import Random

import containers
from stories import SITES, STORIES, Result, Site, Story

CLIENT_PATIENCE_S = 10
DEPLOY_PATIENCE_S = 900
METRICS_BASE = 9745
OF_VISITORS = ["GET /shop"] * 8 + ["GET /cart", "POST /order"]
# The database is down while this file exists.
OUTAGE = Path("database/outage")
AGENT = ["--agent", "m1/data/agent.sock"]


class Fleet:
    def __init__(self, swell: str, site: Site) -> None:
        self.swell = swell
        self.numbers = range(1, site.machines + 1)
        self.allowances = containers.allowances() if site.is_container else ""
        self.agents: list[subprocess.Popen[bytes]] = []

    def output(self, *words: str) -> str:
        return subprocess.run([self.swell, *words], check=True, capture_output=True, text=True).stdout

    def start(self) -> None:
        self.output("fleet", "init", "--name", "shop")
        keys = [
            dict(re.findall(r"^(\w+) +(\S+)", self.output("identity", "--data", f"m{n}/data"), re.M))
            for n in self.numbers
        ]
        self.output("fleet", "enrol", *(key["node"] for key in keys))
        for number in self.numbers:
            bootstrap = [f"/ip4/127.0.0.1/udp/7001/quic-v1/p2p/{keys[0]['peer']}"] if number > 1 else []
            Path(f"m{number}/agent.toml").write_text(f"""data = "data"
fleet = "../fleet/fleet.bundle"
listen = ["/ip4/127.0.0.1/udp/{7000 + number}/quic-v1"]
bootstrap = {json.dumps(bootstrap)}
metrics = "127.0.0.1:{METRICS_BASE + number}"
log_readers = ["operator"]
[[component]]
name = "web"
runner = "agent"
ports.http = "127.0.0.1:{8000 + number}"
{self.allowances}""")
            with open(f"m{number}/log", "w") as log:
                command = [self.swell, "agent", "--config", f"m{number}/agent.toml"]
                self.agents.append(subprocess.Popen(command, stdout=log, stderr=log))
        while not all(Path(f"m{number}/data/agent.sock").exists() for number in self.numbers):
            time.sleep(0.1)

    def stop(self) -> None:
        for agent in self.agents:
            agent.send_signal(signal.SIGKILL)

    async def deploy(self, version: str) -> int:
        with open(f"deploy-{version}", "w") as log:
            words = [str(DEPLOY_PATIENCE_S), self.swell, "deploy", "web", "--yes", "--release-version", version, *AGENT]
            process = await asyncio.create_subprocess_exec("timeout", *words, stdout=log, stderr=log)
            return await process.wait()

    def active_slots(self) -> list[str]:
        return [os.readlink(f"m{number}/data/components/web/active") for number in self.numbers]

    def live_s(self, number: int, since: float) -> float | None:
        """From the machine's first switch until it last went back. `None` if it has not tried the version."""
        answer = self.output("component", "history", "web", "--json", "--agent", f"m{number}/data/agent.sock")
        entries = [one for one in json.loads(answer)["entries"] if one["unix_ms"] > since * 1000]
        times = [one["unix_ms"] / 1000 for one in entries if one["step"] in ("switch", "rollback", "failure")]
        return max(times) - min(times) if times else None

    def ending(self) -> str | None:
        records = json.loads(self.output("rollout", "list", "--json", *AGENT))["rollouts"]
        return next((one["ending"] for one in records if one["version"] == "2"), None)


def write_project(version: str, mode: str, story: Story, site: Site) -> None:
    """The definition is the one that `swell init` writes, except for its user."""
    Path("web").mkdir(exist_ok=True)
    shutil.copy(Path(__file__).with_name("shop.py"), "web")
    release = {"version": version, "mode": mode, "start_s": story.start_s, "outage": str(OUTAGE.absolute())}
    Path("web/release.json").write_text(json.dumps(release))
    if site.is_container:
        containers.write_project(Path("web"), OUTAGE.absolute().parent)
        return
    Path("web/component.toml").write_text("""name = "web"
run = ["python3", "-S", "shop.py"]
retry_on_old_version = true
ports.http = { address = 8080, opened_by = "proxy" }
""")


class Visitors:
    """They never try twice."""

    def __init__(self) -> None:
        self.failures: list[float] = []
        self.requests = 0
        self.tasks: set[asyncio.Task[None]] = set()

    def begin(self, port: int, gap_s: float, requests: list[str], counts: bool) -> None:
        self.tasks.add(asyncio.create_task(self.keep_asking(port, gap_s, requests, counts)))

    async def keep_asking(self, port: int, gap_s: float, requests: list[str], counts: bool) -> None:
        dice = Random(port)
        while True:
            task = asyncio.create_task(self.ask(port, dice.choice(requests), counts))
            self.tasks.add(task)
            task.add_done_callback(self.tasks.discard)
            await asyncio.sleep(gap_s)

    async def ask(self, port: int, request: str, counts: bool) -> None:
        began = time.time()
        try:
            answer = await asyncio.wait_for(exchange(port, request), CLIENT_PATIENCE_S if counts else 60)
        except (OSError, asyncio.TimeoutError):
            answer = b""
        self.requests += counts
        if counts and not re.fullmatch(rb"HTTP/1.1 200 .*content-length: 2\r.*ok", answer, re.S | re.I):
            self.failures.append(began)


async def exchange(port: int, request: str) -> bytes:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        writer.write(f"{request} HTTP/1.1\r\nHost: shop\r\nConnection: close\r\n\r\n".encode())
        return await reader.read()
    finally:
        writer.close()


async def cause_outage(fleet: Fleet, seconds: int) -> float:
    """It begins 3 s after the first machine has switched. Returns when it has ended."""
    before = fleet.active_slots()
    while fleet.active_slots() == before:
        await asyncio.sleep(0.1)
    await asyncio.sleep(3)
    OUTAGE.touch()
    await asyncio.sleep(seconds)
    OUTAGE.unlink()
    return time.time()


async def play(fleet: Fleet, story: Story, site: Site) -> Result:
    write_project("1", story.old, story, site)
    assert await fleet.deploy("1") == 0, Path("deploy-1").read_text()
    visitors = Visitors()
    for number in fleet.numbers:
        visitors.begin(8000 + number, site.gap_s, OF_VISITORS, counts=True)
        if story.others:
            visitors.begin(8000 + number, site.gap_s * story.others_gap, [story.others], counts=False)
    await asyncio.sleep(site.history_s)

    write_project("2", story.new, story, site)
    outage = asyncio.create_task(cause_outage(fleet, story.outage_s)) if story.outage_s else None
    began = time.time()
    code = await fleet.deploy("2")
    # With this code the rollout goes on without the command.
    while code == 8 and not fleet.ending() and time.time() < began + DEPLOY_PATIENCE_S:
        await asyncio.sleep(2)
    ended = time.time()
    live = [seconds for number in fleet.numbers if (seconds := fleet.live_s(number, began)) is not None]
    return Result(
        ending=fleet.ending() or "held",
        machines=len(live),
        seconds=round(ended - began),
        live_s=round(max(live, default=0)),
        after_outage_s=round(ended - await outage) if outage else None,
        failed_requests=sum(at >= began for at in visitors.failures),
    )


def main() -> None:
    swell, folder, story, site = sys.argv[1:]
    os.makedirs(folder)
    os.chdir(folder)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    OUTAGE.parent.mkdir()
    if SITES[site].is_container:
        containers.set_up_podman()
    fleet = Fleet(swell, SITES[site])
    try:
        fleet.start()
        print(json.dumps(asdict(asyncio.run(play(fleet, STORIES[story], SITES[site])))))
    finally:
        fleet.stop()


if __name__ == "__main__":
    main()
