#!/usr/bin/env -S python3 -B
"""Measures what snapshots cost on two real agents, an owner and a holder, and what restic takes for the same files.

    tests/data/snapshot_costs.py target/release/swell
    tests/data/snapshot_costs.py target/release/swell pgbench pgbench-random --scale 20 --scale 200 --json

pgbench         PostgreSQL after five minutes' transactions and a checkpoint: bytes per snapshot, and the agent's memory
pgbench-random  the same with rows that do not compress
sqlite          1,000 of 500,000 rows have changed: the share of the file that is stored and sent
files           the service's pause with 200,000 unchanged files
restore         the time to restore the 200th snapshot of a database of 110 MB, against the first

"Stored" is what a snapshot adds to the owner's disk, and "sent" what it adds to the holder's, in allocated blocks. The
first snapshot does not count. Each case runs in namespaces and a directory that end with it. Needs root, iproute2,
restic 0.14 and PostgreSQL. Exits with 1 if a goal is missed, and with 2 if the benchmark itself fails.
"""
import argparse
import hashlib
import json
import os
import random
import re
import shutil
import signal
import sqlite3
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, dataclass
from itertools import pairwise
from pathlib import Path
from statistics import mean

sys.path.append(str(Path(__file__).resolve().parents[1]))

from harness.agents import Machine
from harness.checks import REPOSITORY, Failure, Json, last_lines, number_after, run
from harness.fleet import Fleet
from harness.network import enter_namespaces, has_namespaces, hide, in_namespaces
from harness.waiting import eventually

UNIT = REPOSITORY / "deploy/groundswell.service"
STATE = Path("owner/data/state/db")
# Five minutes at 20 a second.
TRANSACTIONS = 6_000
SQLITE_ROWS, CHANGED_ROWS = 500_000, 1_000
IDLE = 'user = "root"\nrun = ["sleep", "infinity"]\n'
PLAN = 'waves = ["100%"]\ntrial = "1 s"\nbake = "0 s"\n'
HEARTBEAT = """import sys, time
with open(sys.argv[1], "a", buffering=1) as beats:
    while True:
        print(time.monotonic(), file=beats)
        time.sleep(0.005)
"""


@dataclass
class Row:
    case: str
    result: str
    restic: str
    goal: str
    # None if the case has no goal.
    is_met: bool | None
    figures: dict[str, Json]


@dataclass
class Cost:
    """Of one snapshot, in bytes."""

    stored: int
    sent: int
    restic: int


def timed(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def progress(text: str) -> None:
    print(time.strftime("%T"), text, file=sys.stderr, flush=True)


def megabytes(size: float) -> str:
    return f"{size / 1e6:,.1f} MB"


def unit_environment() -> dict[str, str]:
    """An installed agent runs with these variables, which decide how much memory glibc keeps."""
    settings = " ".join(re.findall(r"^Environment=(.*)", UNIT.read_text(), re.MULTILINE))
    return dict(setting.split("=", 1) for setting in settings.split())


def files_in(*folders: Path) -> dict[Path, os.stat_result]:
    found = {}
    for folder in folders:
        for parent, _, names in os.walk(folder):
            for name in names:
                with suppress(FileNotFoundError):
                    found[Path(parent, name)] = Path(parent, name).lstat()
    return found


class Growth:
    """What is added to some directories. Files that are deleted meanwhile do not lessen it."""

    def __init__(self, *folders: Path) -> None:
        self.folders = folders
        self.before = files_in(*folders)

    def bytes(self) -> int:
        # A file that was only renamed or linked is not new.
        seen = {(file.st_ino, file.st_mtime_ns) for file in self.before.values()}
        blocks = 0
        for path, file in files_in(*self.folders).items():
            if (file.st_ino, file.st_mtime_ns) not in seen:
                seen.add((file.st_ino, file.st_mtime_ns))
                blocks += max(0, file.st_blocks - (self.before[path].st_blocks if path in self.before else 0))
        return blocks * 512


class Restic:
    def __init__(self) -> None:
        self.folder = Path("restic")
        Path("password").write_text("benchmark")
        # This version compresses.
        self.command("init", "--repository-version", "2")

    def command(self, *words: str | Path) -> None:
        run("restic", "--repo", self.folder, "--password-file", "password", "--cache-dir", "restic-cache", *words)

    def back_up(self) -> None:
        self.command("backup", "--quiet", STATE)


class OwnerAndHolder(Fleet):
    """Two agents in the current directory. The owner runs the component `db`."""

    def __init__(self, program: str) -> None:
        super().__init__(program)
        self.memory_before = self.memory_peak = 0
        self.found("--agent", "none")
        recovery_key = self.swell("fleet", "key", "fleet/keys/recovery.key").strip()
        config = f'recovery_key = "{recovery_key}"\n[[component]]\nname = "db"\nrunner = "agent"\n'
        environment = os.environ | unit_environment()
        self.owner = Machine("owner", program, environment=environment)
        holder = Machine("holder", program, environment=environment)
        for machine in (self.owner, holder):
            self.enrol([machine], "--name", machine.name, "--labels", f"class={machine.name}", "--agent", "none")
        self.owner.configure(7001, [], config)
        holder.configure(7002, [self.owner.peer(7001)], config)
        self.owner.start_agent()
        holder.start_agent()
        self.desk = self.owner
        eventually("the agents", lambda: not self.json("snapshot", "copies")["silent"])

    def deploy_db(self, definition: str, copies: int) -> None:
        Path("app").mkdir(exist_ok=True)
        Path("app/component.toml").write_text(f'name = "db"\n{definition}[state]\nevery = "0s"\ncopies = {copies}\n')
        Path("plan.toml").write_text(PLAN)
        self.deploy("app", "--class", "owner", "--release-version", "1")

    def snapshot(self) -> Json:
        return self.json("snapshot", "create", "db")

    def cost(self, restic: Restic) -> Cost:
        """Makes a snapshot, waits for its copy, and has restic save the same files."""
        kept = [[Path(name, "data", part) for part in ("snapshots", "copies")] for name in ("owner", "holder")]
        stored, sent, of_restic = Growth(*kept[0]), Growth(*kept[1]), Growth(restic.folder)
        with self.watching_memory():
            unix_ms = self.snapshot()["snapshot_unix_ms"]
            eventually("the copy", lambda: self.has_copy(unix_ms), 3600)
        restic.back_up()
        return Cost(stored.bytes(), sent.bytes(), of_restic.bytes())

    def has_copy(self, unix_ms: int) -> bool:
        return any(copy["unix_ms"] >= unix_ms for copy in self.json("snapshot", "copies")["copies"])

    def agent(self) -> Path:
        """The owner's process, which its launcher has started."""
        for children in Path(f"/proc/{self.owner.agent.pid}/task").glob("*/children"):
            for pid in children.read_text().split():
                if "--launched" in Path(f"/proc/{pid}/cmdline").read_text():
                    return Path(f"/proc/{pid}")
        return Path(f"/proc/{self.owner.agent.pid}")

    @contextmanager
    def watching_memory(self) -> Iterator[None]:
        """Every peak is compared with the time before the first snapshot, so memory that the agent keeps counts too."""
        status = self.agent() / "status"
        is_over = threading.Event()

        def anonymous() -> int:
            return number_after("RssAnon:", status) * 1024

        def watch() -> None:
            while not is_over.wait(0.01):
                self.memory_peak = max(self.memory_peak, anonymous())

        self.memory_before = self.memory_before or anonymous()
        watcher = threading.Thread(target=watch)
        watcher.start()
        try:
            yield
        finally:
            is_over.set()
            watcher.join()


class Postgres:
    def __init__(self) -> None:
        found = sorted(Path("/usr/lib/postgresql").glob("*/bin/pgbench"), key=lambda path: float(path.parts[-3]))
        if not found:
            raise Failure("PostgreSQL is missing: install the package postgresql")
        self.programs = found[-1].parent

    def definition(self) -> str:
        # Only the benchmark makes checkpoints, and commits need not wait for the disk. Neither changes a round's WAL.
        settings = "-c checkpoint_timeout=1d -c synchronous_commit=off"
        script = f"""set -e; export PGDATA=$STATE_DIRECTORY/pg
            [ -e $PGDATA/PG_VERSION ] || {self.programs}/initdb --no-sync --auth trust --no-locale
            exec {self.programs}/postgres -k '' -h 127.0.0.1 {settings}"""
        Path("app").mkdir()
        Path("app/server").write_text(script)
        probe = json.dumps([f"{self.programs}/pg_isready", "-h", "127.0.0.1"])
        return f'run = ["sh", "server"]\nuser = "postgres"\nready.exec = {probe}\n'

    def client(self, program: str, *words: str) -> str:
        return run(self.programs / program, "-h", "127.0.0.1", "-p", "5432", "-U", "postgres", *words, "postgres")

    def sql(self, statement: str) -> str:
        return self.client("psql", "-XqAt", "-c", statement)

    def fill(self, scale: int, is_random: bool) -> None:
        if not is_random:
            self.client("pgbench", "--initialize", "--quiet", f"--scale={scale}")
            return
        self.client("pgbench", "--initialize", "--init-steps=dt")
        # The filler keeps its 84 bytes.
        self.sql(f"""alter table pgbench_accounts alter filler type bytea using null;
            insert into pgbench_branches select n, 0 from generate_series(1, {scale}) n;
            insert into pgbench_tellers select n, (n - 1) / 10 + 1, 0 from generate_series(1, {scale * 10}) n;
            insert into pgbench_accounts
                select n, (n - 1) / 100000 + 1, 0, substr(sha512(int4send(n)) || sha256(int4send(n)), 1, 84)
                from generate_series(1, {scale * 100_000}) n""")
        self.client("pgbench", "--initialize", "--init-steps=vp")

    def checkpoint(self) -> int:
        """Returns the bytes of WAL that were ever written."""
        self.sql("checkpoint")
        return int(self.sql("select pg_current_wal_lsn() - '0/0'"))


def pgbench(fleet: OwnerAndHolder, options: argparse.Namespace, is_random: bool) -> Row:
    scale = options.scale[0]
    postgres, restic = Postgres(), Restic()
    fleet.deploy_db(postgres.definition(), copies=1)
    postgres.fill(scale, is_random)
    size = int(postgres.sql("select pg_database_size('postgres')"))
    positions = [postgres.checkpoint()]
    progress(f"the first snapshot of {megabytes(size)}")
    first = fleet.cost(restic)

    costs = []
    for number in range(1, options.rounds + 1):
        # A snapshot that cannot freeze the service stops it.
        eventually("PostgreSQL", lambda: postgres.sql("select 1"))
        postgres.client("pgbench", "--no-vacuum", f"--transactions={TRANSACTIONS}", f"--random-seed={number}")
        positions.append(postgres.checkpoint())
        costs.append(fleet.cost(restic))
        progress(f"round {number}: {positions[-1] - positions[-2]} bytes of WAL, {costs[-1]}")

    wals = [after - before for before, after in pairwise(positions)]
    wal = mean(wals)
    stored, sent = mean(cost.stored for cost in costs), mean(cost.sent for cost in costs)
    of_restic = mean(cost.restic for cost in costs)
    memory = max(0, fleet.memory_peak - fleet.memory_before)
    return Row(
        case=f"pgbench, {size / 1e9:.1f} GB{', random filler' if is_random else ''}",
        result=f"{megabytes(stored)} stored and {megabytes(sent)} sent for {megabytes(wal)} of WAL; "
        f"{memory >> 20} MiB more memory",
        restic=megabytes(of_restic),
        goal="none" if is_random else "below the WAL and restic; 100 MiB",
        is_met=None if is_random else max(stored, sent) < min(wal, of_restic) and memory <= 100 << 20,
        figures={
            "scale": scale,
            "database_bytes": size,
            "first": asdict(first),
            "rounds": [asdict(cost) | {"wal": written} for cost, written in zip(costs, wals)],
            "extra_memory_bytes": memory,
        },
    )


class Sqlite:
    def __init__(self) -> None:
        self.path = STATE / "db"
        self.dice = random.Random(1)
        rows = ((number, self.dice.randbytes(100).hex()) for number in range(SQLITE_ROWS))
        with self.connected() as database:
            database.execute("create table t (id integer primary key, seen integer, body text)")
            database.executemany("insert into t values (?, 2, ?)", rows)

    @contextmanager
    def connected(self) -> Iterator[sqlite3.Connection]:
        with closing(sqlite3.connect(self.path)) as database, database:
            database.execute("pragma synchronous = off")
            yield database

    def change(self) -> None:
        chosen = self.dice.sample(range(SQLITE_ROWS), CHANGED_ROWS)
        with self.connected() as database:
            database.executemany("update t set seen = seen + 1 where id = ?", ((number,) for number in chosen))

    def digest(self) -> str:
        return hashlib.sha256(self.path.read_bytes()).hexdigest()


def sqlite(fleet: OwnerAndHolder, options: argparse.Namespace) -> Row:
    fleet.deploy_db(IDLE, copies=1)
    database, restic = Sqlite(), Restic()
    first = fleet.cost(restic)
    costs = []
    for _ in range(options.rounds):
        database.change()
        costs.append(fleet.cost(restic))

    size = database.path.stat().st_size
    stored, sent = mean(cost.stored for cost in costs) / size, mean(cost.sent for cost in costs) / size
    return Row(
        case=f"SQLite, {megabytes(size)}, {CHANGED_ROWS / SQLITE_ROWS:.1%} of rows changed",
        result=f"{stored:.1%} of the file stored and {sent:.1%} sent",
        restic=f"{mean(cost.restic for cost in costs) / size:.1%}",
        goal="5%",
        is_met=max(stored, sent) <= 0.05,
        figures={"database_bytes": size, "first": asdict(first), "rounds": [asdict(cost) for cost in costs]},
    )


def pause_of_snapshot(fleet: OwnerAndHolder, beats: Path) -> float:
    """The longest time between two heartbeats, from before a snapshot until after it."""

    def read() -> list[float]:
        # The last line may be unfinished.
        return [float(line) for line in beats.read_text().split("\n")[:-1]]

    last_before = len(read()) - 1
    fleet.snapshot()
    ended = time.monotonic()
    eventually("a heartbeat", lambda: read()[-1] > ended)
    return max(after - before for before, after in pairwise(read()[last_before:]))


def files(fleet: OwnerAndHolder, options: argparse.Namespace) -> Row:
    beats = Path("beats").absolute()
    Path("app").mkdir()
    Path("app/heartbeat.py").write_text(HEARTBEAT)
    command = json.dumps([sys.executable, "-IS", "heartbeat.py", str(beats)])
    fleet.deploy_db(f'user = "root"\nrun = {command}\n', copies=0)
    for number in range(options.files):
        folder = STATE / str(number // 1000)
        if number % 1000 == 0:
            folder.mkdir()
        (folder / str(number)).write_text(str(number))
    os.sync()

    progress("the first backup and snapshot")
    restic = Restic()
    restic.back_up()
    first, *pauses = [pause_of_snapshot(fleet, beats) for _ in range(1 + options.rounds)]
    restic_s = timed(restic.back_up)
    return Row(
        case=f"{options.files:,} unchanged files",
        result=f"paused for at most {max(pauses):.2f} s; at the first snapshot for {first:.2f} s",
        restic=f"runs for {restic_s:.1f} s, with no pause",
        goal="0.5 s",
        is_met=max(pauses) <= 0.5,
        figures={"files": options.files, "first_pause_s": first, "pauses_s": pauses, "restic_s": restic_s},
    )


def restore(fleet: OwnerAndHolder, options: argparse.Namespace) -> Row:
    """Restic takes no part, since its 200 backups would take far longer than all else."""
    fleet.deploy_db(IDLE, copies=0)
    # Stopping and starting the service would add the same to both times, and flatter their ratio.
    fleet.json("component", "stop", "db", "--yes")
    database = Sqlite()
    first = fleet.snapshot()["snapshot"]
    digests = {first: database.digest()}
    last = first
    for number in range(2, options.snapshots + 1):
        database.change()
        last = fleet.snapshot()["snapshot"]
        if number % 20 == 0:
            progress(f"{number} snapshots")
    digests[last] = database.digest()

    times: dict[int, list[float]] = {first: [], last: []}
    for snapshot in [first, last] * 3:
        # A restore first saves the files that it replaces. With those in a snapshot already, that costs both the same.
        fleet.snapshot()
        os.sync()
        times[snapshot].append(timed(lambda: fleet.json("snapshot", "restore", "db", str(snapshot), "--yes")))
        if database.digest() != digests[snapshot]:
            raise Failure(f"snapshot {snapshot} has restored other bytes than it was given")
    ratio = min(times[last]) / min(times[first])
    return Row(
        case=f"restoring snapshot {options.snapshots} of {megabytes(database.path.stat().st_size)}",
        result=f"{min(times[last]):.2f} s, which is {ratio:.2f} × the first's {min(times[first]):.2f} s",
        restic="not run",
        goal="1.5 ×",
        is_met=ratio <= 1.5,
        figures={"snapshots": options.snapshots, "first_s": times[first], "last_s": times[last], "ratio": ratio},
    )


CASES: dict[str, Callable[[OwnerAndHolder, argparse.Namespace], Row]] = {
    "pgbench": lambda fleet, options: pgbench(fleet, options, is_random=False),
    "pgbench-random": lambda fleet, options: pgbench(fleet, options, is_random=True),
    "sqlite": sqlite,
    "files": files,
    "restore": restore,
}


def measure_here(options: argparse.Namespace) -> int:
    """Runs one case in the namespaces and the directory that were made for it."""
    os.umask(0o022)
    os.environ["XDG_CACHE_HOME"] = os.path.abspath("cache")
    try:
        enter_namespaces()
        hide("/run", "/dev/shm")
        row = CASES[options.cases[0]](OwnerAndHolder(options.swell), options)
    except Failure as failure:
        progress(str(failure))
        for log in Path().glob("*/log"):
            print(f"## {log}", last_lines(log, 15), sep="\n", file=sys.stderr)
        return 2
    print(json.dumps(asdict(row)))
    return 0


def measure(case: str, scale: int, options: argparse.Namespace) -> Row | None:
    progress(f"{case}, scale {scale}" if case.startswith("pgbench") else case)
    sizes = {"scale": scale, "rounds": options.rounds, "files": options.files, "snapshots": options.snapshots}
    command = in_namespaces(__file__, options.swell, case, *(f"--{name}={value}" for name, value in sizes.items()))
    folder = tempfile.mkdtemp(prefix="costs.", dir=options.folder)
    try:
        # PostgreSQL's user must reach its data.
        os.chmod(folder, 0o755)
        done = subprocess.run(command, cwd=folder, stdout=subprocess.PIPE, check=False)
    finally:
        # After an interruption, processes that are just ending may still add a file.
        shutil.rmtree(folder, ignore_errors=True)
        if os.path.exists(folder):
            shutil.rmtree(folder)
    return Row(**json.loads(done.stdout)) if done.returncode == 0 else None


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("swell", type=os.path.abspath, help="the program")
    parser.add_argument("cases", nargs="*", metavar="CASE", help="default: all")
    parser.add_argument("--scale", type=int, action="append", help="of pgbench; may be repeated (default: 20 and 200)")
    parser.add_argument("--rounds", type=int, default=3, help="snapshots that count, after the first (default: 3)")
    parser.add_argument("--files", type=int, default=200_000, help="for the case files")
    parser.add_argument("--snapshots", type=int, default=200, help="for the case restore")
    parser.add_argument("--folder", default="/var/tmp", help="where to work; scale 200 needs 30 GB (default: /var/tmp)")
    parser.add_argument("--json", action="store_true", help="print a line of JSON for each case, with every round")
    options = parser.parse_intermixed_args()
    if unknown := set(options.cases) - set(CASES):
        parser.error(f"there is no case {min(unknown)}: choose from {', '.join(CASES)}")
    if options.rounds < 1 or options.snapshots < 2:
        parser.error("it takes at least one round and two snapshots")
    if os.geteuid() != 0:
        parser.error("namespaces need root")
    if not shutil.which("restic"):
        parser.error("restic is missing: install the package restic")
    if not os.access(options.swell, os.X_OK):
        parser.error(f"{options.swell} is not a program")
    options.cases = options.cases or list(CASES)
    options.scale = options.scale or [20, 200]
    return options


def main() -> int:
    options = parse_options()
    if has_namespaces():
        return measure_here(options)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    if not options.json:
        print("| case | swell | restic | goal | met |\n|---|---|---|---|---|", flush=True)
    code = 0
    for case in options.cases:
        for scale in options.scale if case.startswith("pgbench") else options.scale[:1]:
            row = measure(case, scale, options)
            if row is None:
                code = 2
                continue
            if row.is_met is False:
                code = max(code, 1)
            met = {True: "yes", False: "no", None: ""}[row.is_met]
            line = f"| {row.case} | {row.result} | {row.restic} | {row.goal} | {met} |"
            print(json.dumps(asdict(row)) if options.json else line, flush=True)
    return code


if __name__ == "__main__":
    sys.exit(main())
