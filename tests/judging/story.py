"""One update of a shop on real agents with default settings, in a network namespace of its own.

Arguments: the program, a new folder, and a story, a site and the haste of `run.py`. Prints the result as JSON.
"""

import asyncio
import json
import os
import shutil
import sys
import time
from dataclasses import asdict
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

import containers
from default_fleet import DefaultFleet
from harness.network import enter_namespaces
from stories import SITES, STORIES, Result, Site, Story
from visitors import CLIENT_PATIENCE_S, OF_VISITORS, Visitors
from watching import Watch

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


async def be_down(seconds: float) -> None:
    OUTAGE.touch()
    await asyncio.sleep(seconds)
    OUTAGE.unlink()


async def cause_outage(fleet: DefaultFleet, seconds: int) -> float:
    """It begins 3 s after the new version has started on the first machine. Returns when it has ended."""
    before = fleet.active_slots()
    while fleet.active_slots() == before:
        await asyncio.sleep(0.1)
    # On a busy host a container takes longer than that to start.
    while not await asyncio.to_thread(fleet.is_on_trial, "2"):
        await asyncio.sleep(0.2)
    await asyncio.sleep(3)
    await be_down(seconds)
    return time.time()


async def play(fleet: DefaultFleet, story: Story, site: Site, haste: float) -> Result:
    write_project("1", story.old, story, site)
    assert await asyncio.to_thread(fleet.try_deploy, "1") == 0, Path("deploy-1").read_text()
    visitors = Visitors()
    for port in fleet.web_ports():
        visitors.begin(port, site.gap_s, OF_VISITORS, counts=True)
        if story.others:
            visitors.begin(port, site.gap_s * story.others_gap, [story.others], counts=False)
    await asyncio.sleep(site.history_s)

    write_project("2", story.new, story, site)
    outage = asyncio.create_task(cause_outage(fleet, story.outage_s)) if story.outage_s else None
    began = time.time()
    ending = await asyncio.to_thread(fleet.deploy_to_end, "2")
    ended = time.time()
    after_outage_s = round(ended - await outage) if outage else None

    watch = Watch(fleet, old="1", new="2")
    if fleet.release("2").get("is_recalled"):
        ending = await asyncio.to_thread(watch.finish_recall)
    elif ending == "done":
        if site.is_quiet and watch.is_kept():
            visitors.haste = haste
        if story.is_good:
            ending = await asyncio.to_thread(watch.follow_good)
        elif watch.is_kept():
            ending = await asyncio.to_thread(watch.follow_bad, visitors, site.gap_s / visitors.haste)
    # A request that hangs has not failed yet.
    await asyncio.sleep(CLIENT_PATIENCE_S)
    live = fleet.live_times(began)
    return Result(
        ending=ending,
        machines=len(live),
        on_old=fleet.versions().count("1"),
        seconds=round(ended - began),
        live_s=round(max(live, default=0)),
        after_outage_s=after_outage_s,
        failed_requests=visitors.failed_since(began),
        haste=visitors.haste,
    )


def found_fleet(swell: str, folder: str, site: Site) -> DefaultFleet:
    enter_namespaces()
    os.makedirs(folder)
    os.chdir(folder)
    OUTAGE.parent.mkdir()
    allowances = ""
    if site.is_container:
        containers.set_up_podman()
        allowances = containers.allowances()
    return DefaultFleet(swell, site.machines, allowances)


def main() -> None:
    swell, folder, story, site, haste = sys.argv[1:]
    fleet = found_fleet(swell, folder, SITES[site])
    print(json.dumps(asdict(asyncio.run(play(fleet, STORIES[story], SITES[site], float(haste))))))


if __name__ == "__main__":
    main()
