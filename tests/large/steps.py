"""What the fleet is taken through. Each step leaves all machines running, with the last good version."""
import itertools
import json
import os
import shlex
import shutil
import subprocess
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from figures import counted, loopback_bytes, spread
from harness.checks import Failure, Json, run
from large_fleet import Command, LargeFleet, for_each
from members import Member

NEED_SITES = ["sites", "audiences", "budget"]
NAMES = ["upgrade", "rest", "first", "good", "bad", "back", "commands", "tenth", "leader", "restart", "replicas"]
NAMES += ["guest", "run", "schedule", "https", "policy", "state", "failover", *NEED_SITES, "environments"]
# Before any other step, the component `web` gets its first release.
WITHOUT_WEB = ["join", "upgrade", "rest", "first", "replicas", "https", "state", "failover"]
WITHOUT_WEB += ["environments", *NEED_SITES]
# The default trials would take hours on a slowed clock.
GOOD_PLAN = 'trial = "10 s"\nbake = "10 s"\n'
SHORT_PLAN = 'waves = ["1", "25%", "100%"]\ntrial = "5 s"\nbake = "5 s"\nstage = "20 s"\n'
SERVICE = 'run = ["sh", "-c", "echo greeting; exec sleep 1000000"]\n'
# Only an instance with a port beyond loopback is named to other machines. Nothing opens it, since all share a network.
SERVICE_ADDRESS = "10.88.0.1"
PORT = f'ports.main = {{ address = "{SERVICE_ADDRESS}:8080", opened_by = "program", from = "everyone" }}\n'
LOSS_SHOWN_SECONDS = 30
# Services are restarted on one machine after the other.
RESTART_SECONDS = 5
KEPT_LINKS_MAX = 32
BUDGET_HOLDS_SECONDS = 40
ASSET_BYTES = 3_000_000
MONTH_SECONDS = 30 * 86400


@dataclass
class Release:
    version: str
    command: Command
    # These two are from when the operator's agent first showed it.
    rollout: Json
    began: float

    def own_waits(self) -> int:
        """Counts whole waves. One that is split, to keep enough jurors off trial, waits once more for each part."""
        plan = self.rollout["plan"]
        return len(self.rollout["targets"]) * (plan["trial_s"] + plan["bake_s"])


class Steps:
    def __init__(self, fleet: LargeFleet) -> None:
        self.fleet = fleet
        self.table: list[tuple[str, str]] = []
        # The broken promises after which the run can go on.
        self.faults: list[str] = []
        self._versions = (f"{number}.0.0" for number in itertools.count(1))
        self._installed: str | None = None
        self._previous: str | None = None
        Path("short.toml").write_text(SHORT_PLAN)
        Path("good.toml").write_text(GOOD_PLAN)

    def take(self, name: str) -> None:
        if not self._installed and name not in WITHOUT_WEB:
            self.take("first")
        self.fleet.say(f"STEP {name}")
        getattr(self, name)()

    def note(self, what: str, figure: str) -> None:
        self.fleet.say(f"{what}: {figure}")
        self.table.append((what, figure))

    def join(self) -> None:
        fleet = self.fleet
        count = len(fleet.machines)
        peer = fleet.machines[0]
        fleet.found()
        token = fleet.new_token(f"--machines {count} --peer {peer.address}")
        for_each(lambda machine: fleet.configure(machine, token), fleet.machines)

        def lack_of_hearing(machine: Member) -> str | None:
            status = machine.status()
            if not status:
                return "no answer"
            if machine is peer or status["join"].get("heard_by"):
                return None
            return f"not been heard {status['join'].get('problems')}"

        began = fleet.clock.now()
        fleet.start(fleet.machines)
        fleet.until_each("all requests to join", lack_of_hearing)
        admit = f"fleet admit --agent {peer.socket}"
        fleet.until("a list of all", lambda: len(fleet.json(admit)["waiting"]) == count)
        self._note_time("join: all are listed as waiting", began)
        fleet.swell(f"{admit} --all")
        self._until_ready()
        self._note_time("join: all may sign", began)

    def upgrade(self) -> None:
        """The program releases itself to the agents of --released, whose services must keep running."""
        fleet = self.fleet
        if not self._installed:
            self._complete("upgrade: web", self._deploy("--plan short.toml"))
        starts = self._count_starts("web")

        fleet.program = fleet.options.swell
        version = run(fleet.program, "--version").split()[1]
        # The agents share the program's file, since a copy and its chunks for each of them would fill the memory.
        Path("agent").mkdir()
        Path("agent/swell").write_text(f'#!/bin/sh\nexec {shlex.quote(fleet.program)} "$@"\n')
        Path("agent/swell").chmod(0o755)
        began = fleet.clock.now()
        fleet.swell(f"release build --component swell --release-version {version} --tree agent --plan short.toml")
        fleet.swell(f"release sign swell-{version}.release")
        fleet.swell(f"release publish swell-{version}.release")

        def ending() -> str | None:
            status = fleet.desk.status()
            rollouts = status["node"]["rollouts"] if status else []
            return next((rollout["ending"] for rollout in rollouts if rollout["component"] == "swell"), None)

        if fleet.until("the end of the agent's rollout", ending) != "done":
            raise Failure(f"the agent's rollout has failed:\n{fleet.swell('rollout explain swell')}")

        def lack(machine: Member) -> str | None:
            program = machine.running_program()
            return None if program == os.path.realpath(fleet.program) else f"the program {program}"

        fleet.until_each("the new agent everywhere", lack)
        self._until_ready()
        self._note_time(f"upgrade: all run {version}", began)
        self._expect(self._count_starts("web") == starts, "the upgrade has restarted services")

    def rest(self) -> None:
        """Nothing happens: counts links and bytes, and allows no write to a disk."""
        fleet = self.fleet
        fleet.wait("the fleet to settle", fleet.options.settle)
        files = for_each(Member.write_times, fleet.machines)
        before = fleet.usage()
        began = fleet.clock.now()
        loopback = loopback_bytes()
        fleet.wait("the end of the rest", fleet.options.rest)
        months = (fleet.clock.now() - began) / MONTH_SECONDS
        self._note_loopback("rest: MB a month", loopback, 1e6 * months)

        usage = fleet.usage_since(before).values()
        self.note("rest: MB a month sent", spread(used.sent / used.seconds * MONTH_SECONDS / 1e6 for used in usage))
        self.note("rest: links", spread(used.links for used in usage))
        self._expect(all(used.links <= KEPT_LINKS_MAX for used in usage), "an idle agent keeps too many links")
        written = []
        for machine in fleet.machines:
            written += [path for path, _ in machine.write_times().items() - files[machine].items()]
        self.note("rest: files written", counted(written))
        self._expect(not written, "idle agents write to their disks")

    def first(self) -> None:
        """A component's first release, by `swell deploy` with its defaults."""
        self._measure_release("first")

    def good(self) -> None:
        """An update in the default waves, with short trials."""
        self._measure_release("good", "--plan good.toml")

    def bad(self) -> None:
        """A release that fails must stop in its first wave, and be taken back."""
        release = self._deploy(is_good=False)
        self.fleet.finish(release.command, code=1)
        self._note_time("bad: stopped", release.began)
        rollout = self.fleet.until("the stopped rollout", lambda: self.fleet.desk.rollout(release.version))
        self.note("bad: machines whose turn came", f"{rollout['open']}, of waves {rollout['targets']}")
        self._expect(rollout["ending"] == "stopped", f"the bad release is {rollout['ending']}")
        # One failure alone stops nothing, so another machine takes the canary's place.
        self._expect(rollout["open"] <= rollout["targets"][0] + 1, "the bad release has left its first wave")
        self._until_installed()

    def back(self) -> None:
        """`swell rollback` must bring the version before back everywhere."""
        if not self._previous:
            self.take("good")
        fleet = self.fleet
        began = fleet.clock.now()
        fleet.swell(f"rollback web {self._previous} --yes")
        self._installed = self._previous
        self._previous = None
        self._until_installed()
        self._note_time("back: all run the version before", began)
        fleet.swell("rollout wait web")

    def commands(self) -> None:
        """A restart and `swell logs` with `--machine all`. With --files-only, `replicas` has the restart."""
        if self.fleet.options.files_only:
            # There is no output, but a machine that does not answer makes it fail.
            began = self.fleet.clock.now()
            self._count_starts("web")
            self._note_time("commands: the empty logs of all", began)
            return
        self._restart_services("commands", "web", self.fleet.machines)

    def run(self) -> None:
        """`swell run` must reach each of the last forty machines from another, to which it seldom has a link."""
        seconds = []
        for caller, machine in itertools.pairwise(self.fleet.machines[-41:]):
            began = self.fleet.clock.now()
            agent = caller.socket
            version = self.fleet.swell(f"run web --agent {agent} --machine {machine.name} -- cat version")
            seconds.append(self.fleet.clock.now() - began)
            self._expect(version == self._installed, f"a command on {machine.name} has printed {version}")
        self.note("run: milliseconds", spread([1000 * taken for taken in seconds]))

    def schedule(self) -> None:
        """A task that all machines have must run once in each of two minutes."""
        runs = Path("runs").absolute()
        runs.touch()
        task = f'run = ["sh", "-c", "echo $SWELL_SCHEDULED_AT >> {runs}"]\nschedule = "* * * * *"\n'
        self._roll_out("jobs", f"[tasks.note]\n{task}", "")
        self.fleet.until("two runs", lambda: len(runs.read_text().split()) >= 2)
        first, second = map(int, runs.read_text().split()[:2])
        self._expect(second - first == 60, f"the runs were for {first} and {second}")

    def https(self) -> None:
        """Every machine must serve the name of a site that runs on three of them."""
        definition = 'serve = "."\nreplicas = 3\nhost = "shop.test"\nhttps.authority = "own"\n'
        # Each front runs from a copy of the program, and a hundred of those would fill the memory.
        shared = shutil.copy2(self.fleet.options.swell, "swell-for-units")
        for machine in self.fleet.machines:
            if not (machine.data / shared).exists():
                os.link(shared, machine.data / shared)
        Path("site").mkdir(exist_ok=True)
        Path("site/index.html").write_text("the site")
        release = self._publish("site", definition, "--plan short.toml")
        # The certificate is a release of its own.
        self.fleet.finish(release.command, more_seconds=2 * release.own_waits())
        self.fleet.rolling = None
        began = self.fleet.clock.now()

        def lack_of_page(machine: Member) -> str | None:
            curl = ["curl", "-sS", "--noproxy", "*", "--max-time", "60", "--cacert", "fleet/roots/shop.test.crt"]
            curl += ["--connect-to", f"::{machine.address}:443", "https://shop.test/"]
            answer = subprocess.run(curl, capture_output=True, text=True, check=False)
            return None if answer.stdout == "the site" else f"answered {answer.stdout}{answer.stderr}"

        self.fleet.until_each("the page through every front", lack_of_page)
        self._note_time("https: all serve, from the end of the deployment", began)

    def policy(self) -> None:
        """Every machine must confirm a port that only web may use. They share a network, so no packet is tried."""
        port = f'ports.main = {{ address = "{SERVICE_ADDRESS}:8081", opened_by = "program", from = ["web"] }}\n'
        release = self._publish("closed", f"{SERVICE}{port}replicas = 1\n", "--plan short.toml")

        def members_of(machine: Member) -> list[Json]:
            try:
                saved = json.loads((machine.data / "firewall.json").read_text())
            except FileNotFoundError:
                return []
            return list(saved["known"]["members"].values())

        def count_confirmed(machine: Member) -> int:
            return sum(8081 in (member["introduction"] or {}).get("filtered", []) for member in members_of(machine))

        def is_filtering(machine: Member) -> bool:
            return any(8081 in member["filtered"] for member in members_of(machine))

        machines = self.fleet.living()
        self.fleet.until("all confirmations", lambda: max(map(count_confirmed, machines)) == len(machines) - 1)
        self._note_time("policy: all clients admitted", release.began)
        self.fleet.finish(release.command, more_seconds=release.own_waits())
        self.fleet.rolling = None

        # Most of these have no link with the server, so it does not notice their start.
        server = max(machines, key=count_confirmed)
        clients = [machine for machine in machines if machine not in (server, self.fleet.desk)][-10:]
        self.fleet.kill(clients)
        for machine in clients:
            (machine.data / "firewall.json").unlink()
        began = self.fleet.clock.now()
        self.fleet.start(clients)
        self.fleet.until("the lost rules", lambda: all(map(is_filtering, clients)))
        self._note_time("policy: lost rules are back", began)
        if self.fleet.clock.now() - began > 60:
            raise Failure("clients that had lost their rules stayed admitted for more than a minute")

    def tenth(self) -> None:
        """A tenth dies: `swell status` must show that within 30 s, and a release must complete."""
        fleet = self.fleet
        # The token's peer is among them.
        lost = [machine for machine in fleet.machines if machine is not fleet.desk][::10]
        nodes = {machine.node for machine in lost}
        began = fleet.clock.now()
        fleet.kill(lost)

        def look() -> set[str] | None:
            shown = self._shown_as_lost()
            fleet.say(f"  the status shows {len(shown & nodes)} of {len(nodes)} lost, and {len(shown - nodes)} others")
            return shown if shown >= nodes else None

        shown = fleet.until("the loss in `swell status`", look, pause=2)
        self._note_time("tenth: shown by `swell status`", began)
        self._expect(fleet.clock.now() - began <= LOSS_SHOWN_SECONDS, "the loss was shown too late")
        self._expect(shown == nodes, "living machines were shown as lost")
        self._complete("tenth", self._deploy("--plan short.toml"))
        self._bring_back("tenth", lost)

    def leader(self) -> None:
        """The leader dies once the second wave is open, and the rollout must complete."""
        fleet = self.fleet
        release = self._deploy("--plan short.toml --detach")
        fleet.finish(release.command)

        def in_second_wave() -> Json:
            rollout = fleet.desk.rollout(release.version)
            return rollout if rollout and rollout["open"] > 1 else None

        rollout = fleet.until("the second wave", in_second_wave)
        self._expect(rollout["open"] < rollout["members"], "the leader was killed too late to matter")
        leader = fleet.machine_of(rollout["leader"])
        fleet.kill([leader])
        fleet.say(f"  killed {leader.name}, with {rollout['open']} open")
        fleet.desk = fleet.living()[-1]
        self._complete("leader", release)
        self._bring_back("leader", [leader])

    def restart(self) -> None:
        """All are killed and started again, and a release must complete."""
        self.fleet.kill(self.fleet.machines)
        self._bring_back("restart", self.fleet.machines)
        self._complete("restart", self._deploy("--plan short.toml"))

    def replicas(self) -> None:
        """Replicas are placed on half of the machines, 100 at most, and a lost one is replaced."""
        fleet = self.fleet
        count = min(len(fleet.machines) // 2, 100)
        began = fleet.clock.now()
        self._roll_out("pool", f"{SERVICE}{PORT}replicas = {count}\n", "--plan short.toml")

        def holders() -> list[Member] | None:
            status = fleet.desk.status()
            groups = status["node"].get("placement", {}).get("groups", []) if status else []
            replicas = [replica for group in groups for replica in group["replicas"]]
            ready = [fleet.machine_of(replica["node"]) for replica in replicas if replica["state"] == "ready"]
            living = [machine for machine in ready if machine.is_on]
            return living if len(living) == count else None

        placed = fleet.until(f"{count} replicas", holders, pause=2)
        self._note_time(f"replicas: {count} are ready", began)
        asker = next(machine for machine in fleet.machines if machine not in placed)
        fleet.until("instances by their name", lambda: (asker.api("/v1/instances/pool") or {}).get("instances"))
        if fleet.options.files_only:
            self._restart_services("replicas", "pool", placed)

        lost = next(machine for machine in placed if machine is not fleet.desk)
        began = fleet.clock.now()
        fleet.kill([lost])
        fleet.until(f"a replacement for the replica on {lost.name}", holders, pause=2)
        self._note_time("replicas: a lost one is replaced", began)
        self._bring_back("replicas", [lost])

    def state(self) -> None:
        """Imported state must be copied by default, and outlast its machine."""
        fleet = self.fleet
        self._roll_out("store", f"{SERVICE}replicas = 1\n[state]\n", "--plan short.toml")
        home = next(machine for machine in fleet.machines if machine.version("store"))
        others = [machine for machine in fleet.machines if machine is not home]
        fleet.desk = others[-1]
        rows = os.urandom(ASSET_BYTES)
        Path("imported").mkdir()
        Path("imported/rows").write_bytes(rows)
        fleet.swell("snapshot import store imported --yes")
        began = fleet.clock.now()
        snapshot = fleet.json("snapshot create store", via=home)

        def is_copied() -> bool:
            copies = fleet.json("snapshot copies")["copies"]
            return any(copy["bytes"] >= len(rows) for copy in copies)

        fleet.until("a copy on another member", is_copied, pause=5)
        self._note_time("state: a snapshot is on another member", began)
        fleet.kill([home])
        fleet.until("the loss in `swell status`", lambda: home.node in self._shown_as_lost(), pause=2)
        began = fleet.clock.now()
        fleet.swell(f"component move store --to {others[-2].name} --yes")
        self._note_time("state: moved from its lost machine", began)
        fleet.swell("snapshot export store exported")
        self._expect(Path("exported/rows").read_bytes() == rows, "the state has changed on its way")
        self._bring_back("state", [home])
        self._restore_from_former_machine(others[-2], snapshot["snapshot_unix_ms"], rows)

    def failover(self) -> None:
        """A standby must take over a service that has `from`, with its data, and every machine must learn of that."""
        fleet = self.fleet
        port = f'ports.main = {{ address = "{SERVICE_ADDRESS}:8082", opened_by = "program", from = ["ledger"] }}\n'
        state = 'state.failover = { after = "30s", lose_at_most = "1m" }\n'
        self._roll_out("ledger", f"{SERVICE}{port}replicas = 1\n{state}", "--plan short.toml")
        home = next(machine for machine in fleet.machines if machine.version("ledger"))
        others = [machine for machine in fleet.machines if machine is not home]
        fleet.desk = others[-1]
        (home.data / "state/ledger/rows").write_text("one")
        written = fleet.clock.now()

        def record_on(machine: Member) -> Json:
            return json.loads(next(machine.data.glob("failover/*.json")).read_text())["record"]["record"]

        # By then the bound itself promises the row.
        fleet.until("ready standbys", lambda: fleet.clock.now() > written + 40 and len(record_on(home)["ready"]) == 2)
        began = fleet.clock.now()
        fleet.kill([home])
        heir = fleet.until("a takeover", lambda: next((one for one in others if one.version("ledger")), None))
        self._note_time("failover: a standby runs it, with `after` at 30 s", began)
        self._expect((heir.data / "state/ledger/rows").read_text() == "one", "the standby lacks the row")
        self._expect("8082" in (heir.data / "firewall.json").read_text(), "the standby does not guard the port")
        fleet.until("its record", lambda: all(record_on(one)["owner"]["node"] == heir.node for one in others))
        self._note_time("failover: all machines know", began)
        self._bring_back("failover", [home])

    def _restore_from_former_machine(self, home: Member, unix_ms: int, rows: bytes) -> None:
        fleet = self.fleet
        for lost in [home.data / "snapshots/store", *Path().glob("*/data/copies")]:
            lost.rename(lost.with_name("lost"))
        file = home.data / "state/store/rows"
        file.write_text("dropped")
        at = datetime.fromtimestamp((unix_ms + 1) / 1000, UTC).isoformat()
        began = fleet.clock.now()
        fleet.swell(f"snapshot restore store --at {at} --yes")
        self._note_time("state: restored from its former machine", began)
        self._expect(file.read_bytes() == rows, "the restore has brought other rows")

    def guest(self) -> None:
        """A guest joins by one peer, and must get the version that the members run."""
        fleet = self.fleet
        token = fleet.new_token(f"--guest --peer {fleet.machines[0].address}")
        guest = fleet.new_machine(len(fleet.machines) + 1)
        fleet.configure(guest, token)
        began = fleet.clock.now()
        fleet.start([guest])
        fleet.until("the guest's version", lambda: guest.version() == self._installed)
        self._note_time("guest: it runs the members' version", began)
        fleet.kill([guest])

    def sites(self) -> None:
        """A release that compresses to 3 MB must enter the median site less than twice."""
        Path("assets").mkdir(exist_ok=True)
        # As text it has twice the size, so it travels in packs.
        Path("assets/large").write_text(os.urandom(ASSET_BYTES).hex())
        before = self._bytes_into_sites()
        release = self._roll_out("assets", "", "")
        self._note_time("sites: release done", release.began)
        shares = sorted(100 * count / ASSET_BYTES for count in (self._bytes_into_sites() - before).values())
        self.note("sites: % of the release that entered each", spread(shares))
        self._expect(shares[len(shares) // 2] < 200, "sites fetch several copies")

    def audiences(self) -> None:
        """Two sites get different versions at once, and no other machine gets either."""
        fleet = self.fleet
        # After the step `budget`, a release without a definition would be refused.
        definition = 'hooks.before_switch = ["true"]\n'
        releases = {zone: self._publish("local", definition, f"--zone {zone}") for zone in ("site-0", "site-1")}
        for release in releases.values():
            fleet.finish(release.command, more_seconds=release.own_waits())
        fleet.rolling = None

        def lack(machine: Member) -> str | None:
            expected = releases[machine.zone].version if machine.zone in releases else None
            version = machine.version("local")
            return None if version == expected else f"version {version} in {machine.zone}"

        fleet.until_each("each site's own version", lack)
        self._note_time("audiences: both are done", releases["site-0"].began)

    def budget(self) -> None:
        """Dead machines must fill a site's budget until they are back, and the release must migrate once."""
        fleet = self.fleet
        site = [machine for machine in fleet.machines if machine.zone == "site-0"]
        lost = site[::4]
        Path("budget.toml").write_text(f'{SHORT_PLAN}unavailable.zone = "{len(lost)}"\n')
        migrations = Path("migrations").absolute()
        definition = f'hooks.migrate = ["sh", "-c", "echo >> {migrations}"]\n'
        fleet.kill(lost)
        fleet.until("the loss in `swell status`", lambda: len(self._shown_as_lost()) == len(lost), pause=2)
        release = self._publish("local", definition, "--zone site-0 --plan budget.toml --detach")
        fleet.finish(release.command)

        def updated() -> int:
            return sum(machine.version("local") == release.version for machine in site)

        fleet.wait("the budget to hold", BUDGET_HOLDS_SECONDS)
        self._expect(updated() == 0, "a machine has switched although the budget is used up")
        began = fleet.clock.now()
        fleet.start(lost)
        fleet.until("the version in the whole site", lambda: updated() == len(site))
        fleet.rolling = None
        self._note_time("budget: all have switched, since the return", began)
        self._expect(migrations.read_text() == "\n", "the migration has run more than once")

    def environments(self) -> None:
        """A release is confined, five machines move to staging and back, and staging's key reaches only them."""
        fleet = self.fleet
        staging = [machine for machine in fleet.machines if machine is not fleet.desk][-5:]
        enrol = f"fleet enrol {' '.join(machine.name for machine in staging)} --applications leave --labels"
        first = self._roll_out("shop", SERVICE, "--plan short.toml --everywhere")
        fleet.swell("fleet confine shop --yes")

        def until_staging_has(expected: str | None) -> None:
            def lack(machine: Member) -> str | None:
                version = machine.version("shop")
                wanted = expected if machine in staging else first.version
                return None if version == wanted else f"version {version}"

            fleet.rolling = None
            fleet.until_each("each environment's own version", lack)

        began = fleet.clock.now()
        fleet.swell(f"{enrol} ring=staging")
        until_staging_has(None)
        self._note_time("environments: the moved machines have stopped", began)

        key = fleet.swell("fleet key --new ci.key").strip()
        fleet.swell(f"fleet rotate --add release={key} --name ci --environment staging")
        second = self._publish("shop", SERVICE, "--plan short.toml --ring staging --key ci.key")
        fleet.finish(second.command, more_seconds=second.own_waits())
        until_staging_has(second.version)

        began = fleet.clock.now()
        fleet.swell(f"{enrol} ring=default")
        until_staging_has(first.version)
        self._note_time("environments: they run the older version again", began)

    def _bytes_into_sites(self) -> Counter[str | None]:
        entered: Counter[str | None] = Counter()
        for machine, status in for_each(Member.status, self.fleet.machines).items():
            if not status:
                raise Failure(f"the agent of {machine.name} does not answer")
            entered[machine.zone] += status["counters"]["downloaded_bytes"] - status["counters"]["site_bytes"]
        return entered

    def _restart_services(self, step: str, component: str, machines: list[Member]) -> None:
        fleet = self.fleet
        began = fleet.clock.now()
        before = self._count_starts(component)
        self._note_time(f"{step}: the logs of {len(before)} machines", began)

        began = fleet.clock.now()
        restart = fleet.begin(f"component restart {component} --machine all --yes")
        fleet.finish(restart, more_seconds=RESTART_SECONDS * len(machines))
        self._note_time(f"{step}: a restart on {len(machines)} machines", began)
        expected = before + Counter(machine.name for machine in machines)
        fleet.until("exactly one more start in each log", lambda: self._count_starts(component) == expected, pause=5)

    def _count_starts(self, component: str) -> Counter[str]:
        logs = self.fleet.swell(f"logs {component} --machine all --grep greeting --lines 10000 --json")
        return Counter(json.loads(line)["machine"] for line in logs.splitlines())

    def _measure_release(self, step: str, options: str = "") -> None:
        fleet = self.fleet
        before = fleet.usage()
        loopback = loopback_bytes()
        release = self._deploy(options)
        self._complete(step, release)
        self._note_loopback(f"{step}: kB", loopback, 1e3)

        jury = {ballot["juror"] for ballot in release.rollout["ballots"]}
        usage = fleet.usage_since(before)
        groups = {"the operator's agent": [usage.pop(fleet.desk)]}
        for machine, used in usage.items():
            groups.setdefault("jurors" if machine.node in jury else "members", []).append(used)
        for name, group in sorted(groups.items()):
            sent = spread(used.sent / 1e3 for used in group)
            received = spread(used.received / 1e3 for used in group)
            links = spread(used.links for used in group)
            self.note(f"{step}: {name} ({len(group)})", f"{sent} kB sent, {received} kB received, {links} links")

    def _deploy(self, options: str = "", is_good: bool = True) -> Release:
        if self.fleet.options.files_only:
            definition = "" if is_good else 'hooks.after_switch = ["false"]\n'
        else:
            definition = SERVICE if is_good else 'run = ["sh", "-c", "exit 1"]\n'
        return self._publish("web", definition, options)

    def _publish(self, component: str, definition: str, options: str) -> Release:
        fleet = self.fleet
        version = next(self._versions)
        Path(component).mkdir(exist_ok=True)
        Path(component, "version").write_text(version)
        # Services write to the test's folder.
        user = 'user = "root"\n' if definition else ""
        Path(component, "component.toml").write_text(f'name = "{component}"\n{user}{definition}')
        command = fleet.begin(f"deploy {component} --release-version {version} --yes {options}".strip())
        fleet.rolling = version

        def published() -> Json:
            has_ended = command.has_ended()
            rollout = fleet.desk.rollout(version)
            if has_ended and not rollout:
                raise Failure(f"{version} was not published:\n{command.errors.read_text()}")
            return rollout

        rollout = fleet.until(f"the publication of {version}", published, pause=0.5)
        fleet.say(f"  {version} is published: waves {rollout['targets']}, {rollout['plan']}")
        return Release(version, command, rollout, fleet.clock.now())

    def _roll_out(self, component: str, definition: str, options: str) -> Release:
        release = self._publish(component, definition, options)
        self.fleet.finish(release.command, more_seconds=release.own_waits())
        self.fleet.rolling = None
        return release

    def _complete(self, step: str, release: Release) -> None:
        fleet = self.fleet
        waits = release.own_waits()
        fleet.finish(release.command, more_seconds=waits)
        ending = fleet.until("its end", lambda: (fleet.desk.rollout(release.version) or {}).get("ending"), waits)
        if ending != "done":
            raise Failure(f"the good release {release.version} is {ending}")
        self.note(f"{step}: release done", f"after {fleet.clock.now() - release.began:.0f} s; its waves wait {waits} s")
        self._previous = self._installed
        self._installed = release.version
        self._until_installed()

    def _bring_back(self, step: str, machines: list[Member]) -> None:
        fleet = self.fleet
        began = fleet.clock.now()
        fleet.start(machines)
        self._until_ready()
        self._until_installed()
        fleet.until("a status without lost machines", lambda: not self._shown_as_lost(), pause=2)
        self._note_time(f"{step}: all are back and up to date", began)

    def _until_ready(self) -> None:
        def lack(machine: Member) -> str | None:
            status = machine.status()
            if not status:
                return "no answer"
            signing = status["node"]["signing"]
            links = status["counters"]["links"]
            return None if signing == "yes" and links else f"signing {signing}, {links} links"

        self.fleet.until_each("members that may sign", lack)

    def _until_installed(self) -> None:
        def lack(machine: Member) -> str | None:
            version = machine.version()
            return None if version == self._installed else f"version {version}"

        self.fleet.until_each(f"{self._installed} everywhere", lack)
        self.fleet.rolling = None

    def _shown_as_lost(self) -> set[str]:
        items = self.fleet.json("status")["attention"]
        return {node for item in items if item["kind"] == "unanswered" for node in item["machines"]}

    def _note_time(self, what: str, began: float) -> None:
        self.note(what, f"after {self.fleet.clock.now() - began:.0f} s")

    def _note_loopback(self, what: str, before: int, unit: float) -> None:
        if not self.fleet.options.one_process:
            each = (loopback_bytes() - before) / len(self.fleet.machines)
            self.note(f"{what} sent with packet headers, mean", f"{each / unit:.0f}")

    def _expect(self, holds: bool, fault: str) -> None:
        if not holds:
            self.fleet.say(f"FAULT: {fault}")
            self.faults.append(fault)
