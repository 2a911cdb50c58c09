"""Checks the task that `jobs` has for each minute: no run starts twice, and each minute without a run is reported."""
import calendar
import re
import time
from collections import Counter
from pathlib import Path

from harness.waiting import poll
from soak_fleet import SoakFleet

# A lease must end, the next minute must come, and its run may be a long one.
RESUMES_WITHIN_S = 240
GAP = re.compile(r"the task tick was missed or interrupted from (.{16}) UTC until its run of (.{16}) UTC")


def runs_that(verb: str) -> Counter[int]:
    """By the time at which they were due."""
    lives = Path("shared/lives")
    text = lives.read_text() if lives.exists() else ""
    return Counter(int(due) for due in re.findall(rf"run-{verb} (\d+)", text))


def reported(fleet: SoakFleet) -> set[int]:
    minutes: set[int] = set()
    for log in fleet.logs:
        for dates in GAP.findall(log.read_text(errors="replace")):
            first, before = (calendar.timegm(time.strptime(date, "%Y-%m-%d %H:%M")) for date in dates)
            minutes.update(range(first, before, 60))
    return minutes


def audit(fleet: SoakFleet) -> None:
    """A gap goes into the log after the next run, so this first waits for one."""
    began = time.time()
    if not poll(RESUMES_WITHIN_S, lambda: max(runs_that("ends"), default=0) >= began):
        fleet.report("violation", "schedule has stopped", f"no run for {RESUMES_WITHIN_S} s")

    starts = runs_that("begins")
    if twice := [due for due, count in starts.items() if count > 1]:
        fleet.report("violation", "run starts twice", str(twice))
    without_run = set(range(min(starts, default=0), max(runs_that("ends"), default=0), 60)) - set(starts)
    fleet.counts["minute"].update({"with a run": len(starts), "without": len(without_run)})

    if not poll(30, lambda: without_run <= reported(fleet)):
        fleet.report("violation", "missed run is not reported", str(sorted(without_run - reported(fleet))))
