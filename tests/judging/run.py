#!/usr/bin/env -S python3 -B
"""Updates a shop to bad and good versions on real agents with default settings, and prints what became of each.

    tests/judging/run.py target/debug/swell --haste 4 --results table.jsonl
    tests/judging/run.py target/debug/swell --story outage --site '3 busy$'

Once a release is done, the visitors go on. A bad one "passes" if it still stands when every machine has had 300 more
requests and has ended its watch. A good one must stand for 90 s more, and run on every machine.

Needs root, iproute2 and, for the container, podman. Exits with 1 if a good version does not stand, if a bad one is
neither stopped nor recalled, or if one that fails from its start gets beyond the first machine of a busy site.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from default_fleet import remove_copies_of_program
from harness.checks import say
from harness.network import in_namespaces
from records import Records
from stories import SITES, STORIES, Result


def play(options: argparse.Namespace, top: str, records: Records, story: str, site: str) -> None:
    folder = os.path.join(top, re.sub(r"\W+", "-", f"{story} {site}"))
    script = str(Path(__file__).with_name("story.py"))
    command = in_namespaces(script, options.swell, folder, story, site, str(options.haste))
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    remove_copies_of_program(folder)
    if done.returncode != 0:
        say(f"{story}, {site}: not run: {done.stderr[-1000:]}")
        return
    result = Result(**json.loads(done.stdout))
    records.add({"story": story, "site": site, "result": asdict(result)})
    say(f"{story}, {site}: {describe(story, result)}{'' if is_right(story, site, result) else ' (WRONG)'}")


def results_in(records: Records) -> dict[tuple[str, str], Result]:
    return {(one["story"], one["site"]): Result(**one["result"]) for one in records.all}


def is_right(story: str, site: str, result: Result | None) -> bool:
    if result is None:
        return False
    if STORIES[story].is_good:
        return result.ending == "done"
    if SITES[site].is_quiet or STORIES[story].is_late:
        return result.ending in ("stopped", "recalled")
    return result.ending == "stopped" and result.machines <= 1


def describe(story: str, result: Result | None) -> str:
    if result is None:
        return "not run"
    if result.ending != "done":
        machines = result.on_old if result.ending == "went back" else result.machines
        hastened = "†" if result.haste != 1 else ""
        return f"{result.ending} on {machines}: {result.live_s} s{hastened}, {result.failed_requests} failed"
    if not STORIES[story].is_good:
        return "**passes**"
    if result.after_outage_s is not None and result.after_outage_s >= 0:
        return f"done {result.after_outage_s} s after it"
    return f"done in {result.seconds} s"


def print_table(stories: list[str], sites: list[str], results: dict[tuple[str, str], Result]) -> None:
    print("\n| | " + " | ".join(sites) + " |")
    print("|---" * (len(sites) + 1) + "|")
    for story in stories:
        print(f"| {story} | " + " | ".join(describe(story, results.get((story, site))) for site in sites) + " |")
    for haste in sorted({result.haste for result in results.values()} - {1}):
        print(f"\n† The visitors of a quiet site came {haste:g} times as often once the rollout was done.")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("swell", type=os.path.abspath, help="the program")
    add("--story", default="", help="only rows that match this regular expression")
    add("--only", choices=["bad", "good"], help="only such rows")
    add("--site", default="", help="only columns that match this regular expression")
    add("--at-once", type=int, default=5 * (os.cpu_count() or 1), help="fleets that run side by side")
    add("--haste", type=float, default=1, help="quiet sites get this many times the visitors once a rollout is done")
    add("--results", type=Path, help="adds each cell to this file, and skips those that it has")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    stories = [name for name in STORIES if re.search(options.story, name)]
    if options.only:
        stories = [name for name in stories if STORIES[name].is_good == (options.only == "good")]
    sites = [name for name in SITES if re.search(options.site, name)]
    top = tempfile.mkdtemp(prefix="judging.")
    say(f"The logs are in {top}.")
    records = Records(options.results or Path(top, "results.jsonl"))

    longest_first = sorted(stories, key=lambda name: (-STORIES[name].outage_s, not STORIES[name].is_late))
    cells = [(story, site) for story in longest_first for site in sites]
    missing = [cell for cell in cells if cell not in results_in(records)]
    with ThreadPoolExecutor(options.at_once) as pool:
        list(pool.map(lambda cell: play(options, top, records, *cell), missing))

    results = results_in(records)
    print_table(stories, sites, results)
    return 0 if all(is_right(*cell, results.get(cell)) for cell in cells) else 1


if __name__ == "__main__":
    sys.exit(main())
