"""Measures an agent's memory while five applications are deployed in turn, each with a copy of Python's library."""
import itertools
import shutil
import sys
import sysconfig
import time
from pathlib import Path

from harness.checks import number_after
from idle import agent_process, define, join
from installed import fleet

APPLICATIONS = [f"site{number}" for number in range(1, 6)]
PAUSE_S = 30


def memory_mib() -> int:
    return number_after("RssAnon:", agent_process() / "status") >> 10


def main() -> None:
    minutes = int(sys.argv[1])
    join()
    for name in APPLICATIONS:
        define(name)
        shutil.copytree(sysconfig.get_path("stdlib"), Path(name, "library"))

    began = time.monotonic()
    for count, name in enumerate(itertools.cycle(APPLICATIONS), start=1):
        Path(name, "index.html").write_text(f"deployment {count}")
        fleet.deploy(name)
        time.sleep(PAUSE_S)
        elapsed_minutes = (time.monotonic() - began) / 60
        print(f"{elapsed_minutes:.0f} min, {count} deployments: {memory_mib()} MiB")
        if elapsed_minutes >= minutes:
            return


if __name__ == "__main__":
    main()
