"""One update of a shop on real agents with default settings, in a network namespace of its own.

Arguments: the program, a new folder, a story and a site of `run.py`. Prints the result as JSON.
"""

import asyncio
import json
import os
import re
import shutil
import sys
import time
from dataclasses import asdict
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[1]))

import containers
from default_fleet import DEPLOY_PATIENCE_S, WEB_BASE, DefaultFleet
from harness.network import enter_namespaces
from stories import SITES, STORIES, Result, Site, Story

CLIENT_PATIENCE_S = 10
OF_VISITORS = ["GET /shop"] * 8 + ["GET /cart", "POST /order"]
# The database is down while this file exists.
OUTAGE = Path("database/outage")


def write_project(version: str, mode: str, story: Story, site: Site) -> None:
    """The definition is the one that `swell init` writes, except for its user."""
    Path("web").mkdir(exist_ok=True)
    shutil.copy(Path(__file__).with_name("shop.py"), "web")
    release = {"version": version, "mode": mode, "start_s": story.start_s, "outage": str(OUTAGE.absolute())}
    Path("web/release.json").write_text(json.dumps(release))
    if site.is_container:
        containers.write_project(Path("web"), OUTAGE.absolute().parent)
        return
    Path("web/component.toml").write_text(f"""name = "web"
user = "{os.getuid()}"
run = ["python3", "-S", "shop.py"]
retry_on_old_version = true
ports.http = {{ address = 8080, opened_by = "proxy", from = "everyone" }}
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


async def cause_outage(fleet: DefaultFleet, seconds: int) -> float:
    """It begins 3 s after the first machine has switched. Returns when it has ended."""
    before = fleet.active_slots()
    while fleet.active_slots() == before:
        await asyncio.sleep(0.1)
    await asyncio.sleep(3)
    OUTAGE.touch()
    await asyncio.sleep(seconds)
    OUTAGE.unlink()
    return time.time()


async def play(fleet: DefaultFleet, story: Story, site: Site) -> Result:
    write_project("1", story.old, story, site)
    assert await asyncio.to_thread(fleet.try_deploy, "1") == 0, Path("deploy-1").read_text()
    visitors = Visitors()
    for number in fleet.numbers:
        visitors.begin(WEB_BASE + number, site.gap_s, OF_VISITORS, counts=True)
        if story.others:
            visitors.begin(WEB_BASE + number, site.gap_s * story.others_gap, [story.others], counts=False)
    await asyncio.sleep(site.history_s)

    write_project("2", story.new, story, site)
    outage = asyncio.create_task(cause_outage(fleet, story.outage_s)) if story.outage_s else None
    began = time.time()
    code = await asyncio.to_thread(fleet.try_deploy, "2")
    # With this code the rollout goes on without the command.
    while code == 8 and not fleet.ending("2") and time.time() < began + DEPLOY_PATIENCE_S:
        await asyncio.sleep(2)
    ended = time.time()
    live = fleet.live_times(began)
    return Result(
        ending=fleet.ending("2") or "held",
        machines=len(live),
        seconds=round(ended - began),
        live_s=round(max(live, default=0)),
        after_outage_s=round(ended - await outage) if outage else None,
        failed_requests=sum(at >= began for at in visitors.failures),
    )


def main() -> None:
    swell, folder, story, site = sys.argv[1:]
    enter_namespaces()
    os.makedirs(folder)
    os.chdir(folder)
    OUTAGE.parent.mkdir()
    allowances = ""
    if SITES[site].is_container:
        containers.set_up_podman()
        allowances = containers.allowances()
    fleet = DefaultFleet(swell, SITES[site].machines, allowances)
    print(json.dumps(asdict(asyncio.run(play(fleet, STORIES[story], SITES[site])))))


if __name__ == "__main__":
    main()
