"""The two services with failover, and their clients: the PostgreSQL of `swell init`, and an application with SQLite."""
import itertools
import json
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import cache, partial
from pathlib import Path
from typing import IO

from books import Books, Write
from harness.checks import Json, shell
from harness.machines import NetworkMachine, send
from operations import PYTHON
from policies import CLIENT
from soak_fleet import SoakFleet

# A session ends when the other kernel is silent for so long. A frozen service keeps it, and may still answer.
SILENCE_MS = 10_000
# A machine that has this file skips its snapshots.
NO_SNAPSHOTS = "/run/no-snapshots"
BACKUP_HOOK = f'backup = ["test", "!", "-e", "{NO_SNAPSHOTS}"]'
# The machines provide a certificate only for a password as long as a generated one.
PASSWORD = "5" * 48
# It takes SQL that prints one line, and returns that line or raises OSError.
Session = Callable[[str], str]


def read_record(path: Path) -> Json:
    """An agent reuses the file of a record that it has replaced, so it is read until two readings agree."""
    text = path.read_bytes()
    while (again := path.read_bytes()) != text:
        text = again
    return json.loads(text)


@dataclass(frozen=True)
class Terms:
    after_s: int
    lose_at_most_s: int
    writes_per_s: int

    def line(self) -> str:
        return f'failover = {{ after = "{self.after_s}s", lose_at_most = "{self.lose_at_most_s}s" }}\n'


def ask(questions: IO[str], answers: IO[str], sql: str) -> str:
    print(f"{sql};", file=questions, flush=True)
    answer = answers.readline()
    if not answer.endswith("\n"):
        raise ConnectionError(f"no answer to {sql}")
    return answer.strip()


@cache
def postgres_programs() -> Path:
    found = [program.parent for program in Path("/usr/lib/postgresql").glob("*/bin/initdb")]
    assert found, "install postgresql"
    return max(found)


class Service(ABC):
    name: str
    port: int
    # This expression tells the starts of the service apart.
    life: str
    select_all: str
    # The command lines of its processes begin with this pattern.
    command: str
    # A restore reaches any second, and not only a snapshot.
    has_log: bool

    def __init__(self, fleet: SoakFleet, terms: Terms) -> None:
        self.fleet = fleet
        self.terms = terms
        self.books = Books()
        self.numbers = itertools.count(1)

    @abstractmethod
    def create_project(self) -> None: ...

    def admit_clients(self) -> None:
        """Follows its first deployment."""

    @abstractmethod
    def session(self, machine: NetworkMachine) -> AbstractContextManager[Session]: ...

    @abstractmethod
    def create_table(self, session: Session) -> None: ...

    @abstractmethod
    def read_export(self, folder: Path) -> set[int]: ...

    def be_client(self, machine: NetworkMachine) -> None:
        """Writes to this machine whenever it can. No partition cuts a client off."""
        while True:
            with suppress(OSError), self.session(machine) as session:
                while True:
                    number, sent = next(self.numbers), time.time()
                    life = session(f"insert into writes values ({number}) returning {self.life}")
                    self.books.writes.append(Write(number, machine.number, life, sent, time.time()))
                    time.sleep(1 / self.terms.writes_per_s)
            time.sleep(0.5)

    def read(self) -> set[int]:
        with self.session(self.owner()) as session:
            return set(map(int, session(self.select_all).split()))

    def find(self) -> set[int] | None:
        """Returns the writes of whichever machine serves it, if one does."""
        for machine in self.fleet.all():
            with suppress(OSError), self.session(machine) as session:
                return set(map(int, session(self.select_all).split()))
        return None

    def kill(self, machine: NetworkMachine) -> None:
        pids = [pid for pid, line in machine.processes().items() if re.match(self.command, line)]
        assert pids, f"{machine.name} does not run {self.name}"
        for pid in pids:
            send(pid, signal.SIGKILL)

    def owner(self) -> NetworkMachine:
        """Returns the machine that has acknowledged the last write, whatever the agents say."""
        return self.fleet.machines[self.books.writes[-1].machine]

    def record(self) -> Json:
        """Returns the latest failover record on any disk, since a frozen agent cannot be asked."""
        files = [file for machine in self.fleet.all() for file in machine.data.glob("failover/*.json")]
        stored = [read_record(file) for file in files]
        records = [one["record"]["record"] for one in stored if one["component"] == self.name and one["record"]]
        return max(records, key=lambda record: (record["term"], record["version"]), default=None)

    def patience_s(self) -> float:
        return float(self.record()["patience_ms"] / 1000)


class Postgres(Service):
    name = "db"
    port = 5433
    life = "pg_postmaster_start_time()"
    select_all = "select string_agg(number::text, ' ') from writes"
    command = r"\S*postgres\b"
    has_log = True

    def url(self, host: str) -> str:
        return f"postgresql://shop:{PASSWORD}@{host}:{self.port}/shop"

    def create_project(self) -> None:
        self.fleet.swell("init", "db", "--use", "postgres", "--for", "shop")
        file = Path("db/component.toml")
        text = file.read_text()
        changes = {
            # A bare machine cannot create a user.
            'user = "swell-db"': 'user = "nobody"',
            'from = ["shop"]': f'from = ["{CLIENT}"]',
            "[hooks]\n": f"[hooks]\n{BACKUP_HOOK}\n",
            "[state]\n": f"[state]\n{self.terms.line()}",
        }
        for old, new in changes.items():
            assert old in text, f"the template has no {old}"
            text = text.replace(old, new)
        file.write_text(text)

    def admit_clients(self) -> None:
        url = f"{self.url('db.swell.internal')}?sslmode=require&sslrootcert="
        self.fleet.must("env", "set", "db", f"DATABASE_URL={url}", "--secret", "--plan", "plan.toml")

    @contextmanager
    def session(self, machine: NetworkMachine) -> Iterator[Session]:
        # Most attempts fail, and this costs less than starting psql.
        socket.create_connection((machine.address, self.port), timeout=1).close()
        url = f"{self.url(machine.address)}?keepalives_idle=2&keepalives_interval=2&tcp_user_timeout={SILENCE_MS}"
        options = ["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"]
        command = [str(postgres_programs() / "psql"), *options, url]
        with (
            open("psql.log", "a") as log,
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True) as psql,
        ):
            assert psql.stdin and psql.stdout
            yield partial(ask, psql.stdin, psql.stdout)

    def create_table(self, session: Session) -> None:
        session("create table if not exists writes (number bigint primary key); select 1")

    def read_export(self, folder: Path) -> set[int]:
        shell(f"chown -R nobody {folder.parent}; rm -f {folder}/cluster/postmaster.pid")
        command = [str(postgres_programs() / "postgres"), "--single", "-D", str(folder / "cluster"), "shop"]
        query = "select number from writes\n"
        with open("psql.log", "a") as log:
            output = subprocess.check_output(command, input=query, stderr=log, text=True, user="nobody", cwd=folder)
        return set(map(int, re.findall(r'number = "(\d+)"', output)))


class Sqlite(Service):
    name = "notes"
    port = 8085
    life = "life()"
    select_all = "select number from writes"
    command = rf"{PYTHON} -IS sqlite_app\.py"
    has_log = False

    def create_project(self) -> None:
        shutil.copy(Path(__file__).with_name("sqlite_app.py"), self.name)
        Path(self.name, "component.toml").write_text(f"""name = "{self.name}"
user = "root"
run = ["{PYTHON}", "-IS", "sqlite_app.py", "{self.port}"]
replicas = 1
ports.sql = {{ address = {self.port}, opened_by = "program", from = "everyone" }}
hooks.{BACKUP_HOOK}
# If its agent hangs during a snapshot, it is still frozen when its lease ends.
state.freeze_max = "40s"
state.{self.terms.line()}""")

    @contextmanager
    def session(self, machine: NetworkMachine) -> Iterator[Session]:
        with socket.create_connection((machine.address, self.port), timeout=1) as link, link.makefile("rw") as file:
            link.settimeout(None)
            link.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 2)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 2)
            link.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SILENCE_MS)
            yield partial(ask, file, file)

    def create_table(self, session: Session) -> None:
        session("pragma journal_mode = wal")
        session("create table if not exists writes (number integer primary key)")

    def read_export(self, folder: Path) -> set[int]:
        with closing(sqlite3.connect(folder / "notes.db")) as database:
            return {number for (number,) in database.execute(self.select_all)}
