"""The service of every component. `release.json` beside it says which version it is, and how that misbehaves."""
import fcntl
import json
import os
import signal
import socket
import sys
import threading
import time
import uuid
from contextlib import suppress
from pathlib import Path
from typing import TextIO

RELEASE = json.loads(Path(__file__).with_name("release.json").read_text())
NAME, VERSION, MODE = RELEASE["name"], RELEASE["version"], RELEASE["mode"]
# All machines see this folder.
SHARED = Path(RELEASE["shared"])
RING_FILES = 8
# A line of this length never spans two blocks, so a full disk cannot tear it.
LINE_BYTES = 16
OWN_PORTS = {"cron": 8082, "db": 8086}


def record(what: str) -> None:
    with open(SHARED / "lives", "a") as lives:
        print(f"{time.time():.2f} {what} {NAME} {VERSION} {socket.gethostname()}", file=lives)


def lock(name: str) -> TextIO:
    """The kernel frees the lock when its holder dies, so an overlap shows whatever the clocks say."""
    file = open(SHARED / name, "a")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        record(f"OVERLAP {name}")
    return file


def migrate() -> None:
    with lock("migration"):
        record("migration-begins")
        time.sleep(5)
        record("migration-ends")
    sys.exit(1 if MODE == "badmigrate" else 0)


def tick() -> None:
    due = int(os.environ["SWELL_SCHEDULED_AT"])
    record(f"run-begins {due}")
    with lock("tick"):
        # Faults should hit runs, and every seventh lasts until the next is due.
        time.sleep(70 if due // 60 % 7 == 0 else 15)
        record(f"run-ends {due}")
    sys.exit(0)


def read_setting() -> int:
    if NAME != "web":
        return 0
    return int(Path(os.environ["SWELL_CONFIG_SITE"], "app.toml").read_text().split()[-1])


def count_in(ring: Path, last: int) -> None:
    """Writes all the time, so that a snapshot is whole only if the service stood still for it."""
    while True:
        time.sleep(0.005)
        with suppress(OSError), open(ring / str((last + 1) % RING_FILES), "r+b", buffering=0) as file:
            file.write(b"%d" % (last + 1))
            last += 1


def open_state() -> str:
    """Returns the mark of the last import."""
    state = Path(os.environ["STATE_DIRECTORY"])
    ring = state / "ring"
    if not ring.exists():
        draft = state / "draft"
        draft.mkdir(exist_ok=True)
        for number in range(RING_FILES):
            (draft / str(number)).write_text(str(number))
        (state / "mark").write_text("-")
        draft.rename(ring)
    numbers = sorted(int(file.read_text()) for file in ring.iterdir())
    if numbers != list(range(numbers[0], numbers[0] + RING_FILES)):
        record(f"TORN {numbers}")
    threading.Thread(target=count_in, args=(ring, numbers[-1]), daemon=True).start()
    return (state / "mark").read_text()


class Database:
    """A file of numbers that only grows. As real databases do, it founds a new one if it finds none."""

    def __init__(self) -> None:
        self.path = Path(os.environ["STATE_DIRECTORY"], "writes")
        if not self.path.exists():
            draft = self.path.with_name("draft")
            draft.write_text(f"{uuid.uuid4().hex[: LINE_BYTES - 1]}\n")
            draft.rename(self.path)
        self.file = os.open(self.path, os.O_RDWR | os.O_APPEND)
        self.founding = os.pread(self.file, LINE_BYTES, 0).decode().strip()
        self.life = uuid.uuid4().hex

    def answer(self, path: str) -> tuple[int, str] | None:
        """Even a version that fails its probes takes writes."""
        if path == "/writes":
            return 200, f"{self.path.read_text()}end"
        if not path.startswith("/write/"):
            return None
        try:
            os.write(self.file, f"{path.removeprefix('/write/'):>{LINE_BYTES - 1}}\n".encode())
            os.fsync(self.file)
        except OSError as error:
            return 507, repr(error)
        return 200, f"{self.founding} {self.life}\n"


def status_of(request: bytes) -> int:
    if NAME != "web":
        return 500 if MODE == "errors" else 200
    # The probes of web pass, so that only its requests can give a bad version away.
    if b"/ready" in request:
        return 200
    if MODE == "hangs":
        time.sleep(60)
    if MODE == "errors" or (SHARED / "outage").exists():
        return 500
    return 404 if MODE == "refuses" else 200


def answer(client: socket.socket, body: str, database: Database | None) -> None:
    with client:
        request = client.recv(4096)
        of_database = database.answer(request.split()[1].decode()) if database and request else None
        status, body = of_database or (status_of(request), body)
        head = f"HTTP/1.1 {status} -\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n"
        client.sendall((head + body).encode())


def shut_down(*_: object) -> None:
    record("ends")
    time.sleep(0.2)
    os._exit(0)


def serve() -> None:
    record("starts")
    setting = read_setting()
    is_bad_worker = MODE == "badworker" and sys.argv[1] == "jobs-worker"
    if MODE == "crash" or is_bad_worker or setting < 0 or os.environ.get("TOKEN") == "bad":
        sys.exit("this version cannot start")
    seat = lock("seat") if NAME == "cron" else None
    signal.signal(signal.SIGTERM, shut_down)
    word = open_state() if NAME == "notes" else os.environ.get("TOKEN", "-")
    body = f"{VERSION} {setting} {word}"
    database = Database() if NAME == "db" else None
    server = socket.create_server(("", OWN_PORTS[NAME] if seat or database else int(os.environ["PORT"])))
    while True:
        client, _ = server.accept()
        threading.Thread(target=answer, args=(client, body, database), daemon=True).start()


if sys.argv[1] == "migrate":
    migrate()
if sys.argv[1] == "tick":
    tick()
serve()
