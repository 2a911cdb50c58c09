"""What a scenario is given, its result lines, and its files."""

import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

HERE = Path(__file__).resolve().parent
MIB = 1 << 20


@dataclass
class Setting:
    """What a scenario is given."""

    name: str
    folder: Path
    swell: str
    trial: int
    cleanup: ExitStack
    since: float = field(default_factory=time.monotonic)
    has_failed: bool = False

    def report(self, text: object, verdict: str = "ok") -> None:
        now = time.monotonic()
        print(f"{verdict:6} {now - self.since:4.0f} s  {self.name}: {text}", flush=True)
        self.since = now

    def fail(self, text: object) -> None:
        """The scenario may go on."""
        self.has_failed = True
        self.report(text, "FAILED")


def write(path: Path, content: str | bytes, mode: int = 0o644) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content.encode() if isinstance(content, str) else content)
    path.chmod(mode)
    return path


def copy(source: str | Path, path: Path) -> Path:
    return write(path, Path(source).read_bytes(), Path(source).stat().st_mode & 0o755)
