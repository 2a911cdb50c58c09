"""A file with one line of JSON for each result, from which a run that was interrupted goes on."""

import json
import os
import threading
from pathlib import Path

from harness.checks import Json


class Records:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.lock = threading.Lock()
        path.touch()
        self.all: list[Json] = [json.loads(line) for line in path.read_text().splitlines()]

    def add(self, record: Json) -> None:
        with self.lock, self.path.open("a") as file:
            self.all.append(record)
            print(json.dumps(record), file=file, flush=True)
            os.fsync(file.fileno())
