"""Commands, checks, and what a script prints."""
import subprocess
import time
from pathlib import Path
from typing import Any

# On a test machine this library is at /harness, which has too few parents to index.
REPOSITORY = Path(__file__).resolve().parent.parent.parent
Json = Any
Word = str | int | Path


class Failure(Exception):
    """Something has not done what it must, and the script cannot go on."""


def expect(holds: object, otherwise: str) -> None:
    if not holds:
        raise Failure(otherwise)


def say(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


def run(
    *words: Word,
    check: bool = True,
    input: str = "",
    cwd: str | Path | None = None,
    env: dict[str, str] | None = None,
) -> str:
    """Returns the output. Unless `check` is off, the command must succeed."""
    command = [str(word) for word in words]
    done = subprocess.run(command, input=input, cwd=cwd, env=env, capture_output=True, errors="replace")
    if check and done.returncode != 0:
        raise Failure(f"`{' '.join(command)}` exits with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def shell(script: str) -> str:
    return run("bash", "-ec", script)


def call(function: str, *words: Word) -> str:
    """Calls a function of the library's shell side."""
    return run("bash", "-ec", 'source "$0"; "$@"', REPOSITORY / "tests/harness/all.sh", function, *words).strip()


def number_after(label: str, file: str | Path) -> int:
    """Reads a figure from a file such as those in /proc."""
    return int(Path(file).read_text().split(label)[1].split()[0])


def last_lines(file: Path, count: int) -> str:
    return "\n".join(file.read_text(errors="replace").splitlines()[-count:])
