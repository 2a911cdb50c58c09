"""Good deployments, one after another, on one fleet in a network namespace of its own.

Arguments: the program, a new folder, one of `GOOD_SITES`, the seed, and the numbers of the deployments. Prints a line
of JSON for each.
"""

import asyncio
import json
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from random import Random

sys.path.append(str(Path(__file__).resolve().parents[1]))

from default_fleet import DefaultFleet
from stories import Site, Story
from story import be_down, found_fleet, write_project
from visitors import OF_VISITORS, Visitors
from watching import GOOD_WATCH_S, Watch

# Busy ones have half the visitors of the table's, which take most of the processor time.
GOOD_SITES = {
    "1 busy": Site(machines=1, gap_s=0.1, history_s=30),
    "1 quiet": Site(machines=1, gap_s=4, history_s=60),
    "3 busy": Site(machines=3, gap_s=0.1, history_s=30),
    "3 quiet": Site(machines=3, gap_s=4, history_s=60),
}


@dataclass
class Schedule:
    """Of one deployment."""

    # When the database fails: never, or before, during or after the rollout.
    outage: str
    outage_s: int
    # From the outage to the command if it comes before. Otherwise to the outage, from the command's start or its end.
    offset_s: int
    # From the end of both to the next deployment.
    pause_s: int

    @staticmethod
    def draw(dice: Random, site: Site) -> "Schedule":
        outage = dice.choice(["never", "never", "never", "before", "during", "after"])
        rollout_s = 40 if site.is_quiet else 20
        # Some pauses are long enough for the watch to act on a fault that it wrongly takes to last.
        pause_s = GOOD_WATCH_S if dice.random() < 0.1 else dice.randint(5, 35)
        return Schedule(outage, dice.randint(2, 25), dice.randint(0, rollout_s), pause_s)


@dataclass
class Outcome:
    number: int
    site: str
    schedule: Schedule
    ending: str
    seconds: int
    # Machines that went back before the rollout had ended, and after.
    back_in_trial: int
    back_under_watch: int


async def deploy_beside_outage(fleet: DefaultFleet, version: str, schedule: Schedule) -> tuple[str, float, float]:
    """Returns the rollout's ending, its start and its end, once the outage is over too."""

    async def outage(after_s: int) -> None:
        await asyncio.sleep(after_s)
        await be_down(schedule.outage_s)

    outages = []
    if schedule.outage == "before":
        outages.append(asyncio.create_task(outage(0)))
        await asyncio.sleep(schedule.offset_s)
    if schedule.outage == "during":
        outages.append(asyncio.create_task(outage(schedule.offset_s)))
    began = time.time()
    ending = await asyncio.to_thread(fleet.deploy_to_end, version)
    ended = time.time()
    if schedule.outage == "after":
        await outage(schedule.offset_s)
    await asyncio.gather(*outages)
    return ending, began, ended


async def play(fleet: DefaultFleet, name: str, seed: str, numbers: list[int]) -> None:
    site = GOOD_SITES[name]
    story = Story(is_good=True)
    current = "first"
    write_project(current, story.old, story, site)
    assert await asyncio.to_thread(fleet.deploy_to_end, current) == "done", Path(f"deploy-{current}").read_text()
    visitors = Visitors()
    for port in fleet.web_ports():
        visitors.begin(port, site.gap_s, OF_VISITORS, counts=True)
    await asyncio.sleep(site.history_s)

    for number in numbers:
        version = str(number)
        schedule = Schedule.draw(Random(f"{seed} {number}"), site)
        write_project(version, story.new, story, site)
        ending, began, ended = await deploy_beside_outage(fleet, version, schedule)
        if ending == "done":
            await asyncio.sleep(schedule.pause_s)
            ending = await asyncio.to_thread(Watch(fleet, old=current, new=version).settle)
        rollbacks = [await asyncio.to_thread(fleet.step_times, one, began, "rollback") for one in fleet.machines]
        in_trial = sum(any(at <= ended for at in times) for times in rollbacks)
        under_watch = sum(any(at > ended for at in times) for times in rollbacks)
        print(json.dumps(asdict(Outcome(number, name, schedule, ending, round(ended - began), in_trial, under_watch))))
        # The fleet is left as it is, for whoever looks for the cause.
        if ending != "done":
            return
        current = version


def main() -> None:
    swell, folder, site, seed, *numbers = sys.argv[1:]
    fleet = found_fleet(swell, folder, GOOD_SITES[site])
    asyncio.run(play(fleet, site, seed, [int(number) for number in numbers]))


if __name__ == "__main__":
    main()
