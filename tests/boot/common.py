"""Commands, checks and result lines."""

import os
import subprocess
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
MIB = 1 << 20
# An operator's own SWELL_SOCKET or SWELL_AGENT must not lead to a real fleet.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("SWELL_")}
ENVIRONMENT["PATH"] += ":/usr/sbin:/sbin"


class Failure(Exception):
    pass


@dataclass
class Setting:
    """What a scenario is given."""

    name: str
    folder: Path
    swell: Path
    trial: int
    cleanup: ExitStack
    since: float = field(default_factory=time.monotonic)
    has_failed: bool = False

    def report(self, text, verdict="ok"):
        now = time.monotonic()
        print(f"{verdict:6} {now - self.since:4.0f} s  {self.name}: {text}", flush=True)
        self.since = now

    def fail(self, text):
        """The scenario may go on."""
        self.has_failed = True
        self.report(text, "FAILED")


def run(*words, check=True, input="", cwd=None):
    words = [str(word) for word in words]
    done = subprocess.run(
        words, input=input, cwd=cwd, env=ENVIRONMENT, capture_output=True, text=True, errors="replace"
    )
    if check and done.returncode:
        raise Failure(f"`{' '.join(words)}` failed: {done.stderr or done.stdout}")
    return done.stdout


def expect(holds, otherwise):
    if not holds:
        raise Failure(otherwise)


def wait_for(what, condition, seconds=300, period=0.5):
    deadline = time.monotonic() + seconds
    while not (found := condition()):
        expect(time.monotonic() < deadline, f"waited {seconds} s for {what}")
        time.sleep(period)
    return found


def write(path, content, mode=0o644):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    path.chmod(mode)
    return path


def copy(source, path):
    return write(path, Path(source).read_bytes(), Path(source).stat().st_mode & 0o755)
