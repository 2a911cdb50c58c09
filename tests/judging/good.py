#!/usr/bin/env -S python3 -B
"""Deploys good versions of a shop on real agents with default settings, while its database has short outages.

    tests/judging/good.py target/debug/swell --results good.jsonl
    tests/judging/good.py target/debug/swell --deployments 8 --fleets 4 --seed 7

The fleets have one or three machines, and busy or quiet visitors. Half the deployments meet an outage of 2 to 25 s,
before, during or after the rollout. A pause follows each, in which the watch gets requests. A seed fixes these times.

Needs root and iproute2. Exits with 1 if a release is stopped, held for good or recalled, or if a machine stays on the
version before. That ends its fleet; a second run with the same --results does the rest.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from default_fleet import remove_copies_of_program
from harness.checks import Json, say
from harness.network import in_namespaces
from records import Records
from series import GOOD_SITES

# Fleets that all begin at once would overload the host, and then deploy in step.
STAGGER_S = 2


def describe(outcome: Json) -> str:
    schedule = outcome["schedule"]
    words = [f"deployment {outcome['number']}, {outcome['site']}: {outcome['ending']} in {outcome['seconds']} s"]
    if schedule["outage"] != "never":
        words.append(f"an outage of {schedule['outage_s']} s {schedule['outage']} it")
    if outcome["back_in_trial"]:
        words.append(f"{outcome['back_in_trial']} went back in a trial")
    if outcome["back_under_watch"]:
        words.append(f"{outcome['back_under_watch']} went back under watch")
    return ", ".join(words) + ("" if outcome["ending"] == "done" else " (WRONG)")


def share_out(options: argparse.Namespace, records: Records) -> list[tuple[str, list[int]]]:
    """The site of each fleet, and the deployments that it has yet to make."""
    known = {outcome["number"] for outcome in records.all}
    fleets_of_site = max(1, options.fleets // len(GOOD_SITES))
    shares = []
    for turn in range(fleets_of_site):
        for first, site in enumerate(GOOD_SITES, start=1):
            numbers = range(first, options.deployments + 1, len(GOOD_SITES))
            missing = [number for number in numbers if number not in known]
            shares.append((site, missing[turn::fleets_of_site]))
    return [(site, numbers) for site, numbers in shares if numbers]


def play(options: argparse.Namespace, folder: str, records: Records, site: str, numbers: list[int]) -> None:
    script = str(Path(__file__).with_name("series.py"))
    command = in_namespaces(script, options.swell, folder, site, str(options.seed), *map(str, numbers))
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as series:
        for line in series.stdout or []:
            outcome = json.loads(line) | {"folder": folder}
            records.add(outcome)
            say(f"{len(records.all)} of {options.deployments}: {describe(outcome)}")
    remove_copies_of_program(folder)


def print_table(outcomes: list[Json]) -> None:
    print("\n| | deployments | with an outage | wrong | median | longest | back in a trial | back under watch |")
    print("|---" * 8 + "|")
    for site in GOOD_SITES:
        own = [one for one in outcomes if one["site"] == site]
        if not own:
            continue
        done = [one for one in own if one["ending"] == "done"]
        seconds = [one["seconds"] for one in own]
        cells = [
            site,
            len(own),
            sum(one["schedule"]["outage"] != "never" for one in own),
            len(own) - len(done),
            f"{statistics.median(seconds):.0f} s",
            f"{max(seconds)} s",
            sum(one["back_in_trial"] for one in done),
            sum(one["back_under_watch"] for one in done),
        ]
        print("| " + " | ".join(map(str, cells)) + " |")
    print("\nThe last two columns count machines that went back and returned.")


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    add = parser.add_argument
    add("swell", type=os.path.abspath, help="the program")
    add("--deployments", type=int, default=300)
    add("--fleets", type=int, default=20, help="how many run side by side, as a multiple of four")
    add("--seed", type=int, default=1)
    add("--results", type=Path, help="adds each deployment to this file, and skips those that it has")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    top = tempfile.mkdtemp(prefix="good.")
    say(f"Seed {options.seed}. The logs are in {top}.")
    records = Records(options.results or Path(top, "results.jsonl"))
    shares = share_out(options, records)
    with ThreadPoolExecutor(len(shares) or 1) as pool:
        fleets = []
        for index, (site, numbers) in enumerate(shares):
            fleets.append(pool.submit(play, options, os.path.join(top, str(index)), records, site, numbers))
            time.sleep(STAGGER_S)
    for fleet in fleets:
        fleet.result()

    print_table(records.all)
    wrong = [one for one in records.all if one["ending"] != "done"]
    for outcome in wrong:
        print(f"{describe(outcome)}: see {outcome['folder']}")
    missing = sum(len(numbers) for _, numbers in share_out(options, records))
    if missing:
        print(f"{missing} deployments were not made.")
    return 1 if wrong or missing else 0


if __name__ == "__main__":
    sys.exit(main())
