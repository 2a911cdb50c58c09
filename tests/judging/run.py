#!/usr/bin/env -S python3 -B
"""Updates a shop to bad and good versions on real agents with default settings, and prints what became of each.

    tests/judging/run.py target/debug/swell
    tests/judging/run.py target/debug/swell --story outage --site '3 busy$'

Needs root, iproute2 and, for the container, podman. Exits with 1 if a good version is not done, or if a bad one gets
beyond the first machine of a busy site. A quiet site may have too few requests to know.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness.network import in_namespaces
from stories import SITES, STORIES, Result


def play(swell: str, top: str, story: str, site: str) -> Result | None:
    folder = os.path.join(top, re.sub(r"\W+", "-", f"{story} {site}"))
    command = in_namespaces(str(Path(__file__).with_name("story.py")), swell, folder, story, site)
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    # Each agent keeps a copy of its program, and those of the whole table would take tens of gigabytes.
    for copy in Path(folder).glob("m*/data/swell-for-units"):
        copy.unlink()
    result = Result(**json.loads(done.stdout)) if done.returncode == 0 else None
    print(f"{story}, {site}: {result or done.stderr[-1000:]}", file=sys.stderr, flush=True)
    return result


def is_right(story: str, site: str, result: Result | None) -> bool:
    if result is None:
        return False
    if STORIES[story].is_good:
        return result.ending == "done"
    return "quiet" in site or result.ending == "stopped" and result.machines <= 1


def describe(story: str, result: Result | None) -> str:
    if result is None:
        return "not run"
    if result.ending != "done":
        return f"{result.ending} on {result.machines}: {result.live_s} s, {result.failed_requests} failed"
    if not STORIES[story].is_good:
        return "**passes**"
    if result.after_outage_s is not None:
        return f"done {result.after_outage_s} s after it"
    return f"done in {result.seconds} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("swell", type=os.path.abspath, help="the program")
    parser.add_argument("--story", default="", help="only rows that match this regular expression")
    parser.add_argument("--site", default="", help="only such columns")
    parser.add_argument("--at-once", type=int, default=5 * (os.cpu_count() or 1), help="fleets that run side by side")
    options = parser.parse_args()
    stories = [name for name in STORIES if re.search(options.story, name)]
    sites = [name for name in SITES if re.search(options.site, name)]
    top = tempfile.mkdtemp(prefix="judging.")
    with ThreadPoolExecutor(options.at_once) as pool:
        longest_first = sorted(stories, key=lambda story: -STORIES[story].outage_s)
        runs = {
            (story, site): pool.submit(play, options.swell, top, story, site)
            for story in longest_first
            for site in sites
        }
    print("| | " + " | ".join(sites) + " |")
    print("|---" * (len(sites) + 1) + "|")
    for story in stories:
        print(f"| {story} | " + " | ".join(describe(story, runs[story, site].result()) for site in sites) + " |")
    print(f"The logs are in {top}.")
    return 0 if all(is_right(story, site, run.result()) for (story, site), run in runs.items()) else 1


if __name__ == "__main__":
    sys.exit(main())
