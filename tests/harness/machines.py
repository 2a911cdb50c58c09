"""Machines that can lose their power, their links and their disk space, on a bridge in the script's own network.

One kind is namespaces with a bare agent in them. The other is a container of machine.sh, in which systemd runs it.
"""
import os
import re
import shutil
import signal
import subprocess
import threading
import time
import uuid
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from harness.agents import Machine
from harness.checks import REPOSITORY, Word, call, expect, number_after, run, shell

BRIDGE = "br0"
# On a much smaller one, the versions that a new machine gathers in its first hour make it foresee a full disk.
DISK = "4g"
# Where a bare machine sees its folder, since the front's user may be unable to reach the real one.
OWN_FOLDER = "/run/machine"
NAMESPACES = ["--net", "--mount", "--uts", "--ipc", "--pid"]


def add_bridge(*addresses: str) -> None:
    """These are the script's own. Machine N has 10.88.0.N."""
    call("add_bridge", os.getpid(), BRIDGE, *addresses)
    # Otherwise it would follow the machines that come and go.
    run("ip", "link", "set", BRIDGE, "address", "02:00:00:00:00:fe")


def send(pid: int, number: signal.Signals) -> None:
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def first_child(pid: int) -> int:
    return int(Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])


@dataclass
class Use:
    descriptors: int
    memory_mib: int
    disk_mib: int
    processes: int


class NetworkMachine(Machine, ABC):
    # Its programs see the files of the first folder in the second.
    files: Path
    files_inside: str

    def __init__(self, number: int, program: str) -> None:
        super().__init__(f"m{number}", program, f"10.88.0.{number}")
        self.number = number
        self.data = self.data.absolute()
        # The first process of the machine, while it is on.
        self.init: int | None = None
        # Held by the fault that hits it.
        self.turn = threading.Lock()
        self.should_run = False
        self.data.mkdir(parents=True)
        shell(f"mount -t tmpfs -o size={DISK},mode=755 disk {self.data}")

    @abstractmethod
    def power_on(self) -> int:
        """Returns the first process."""

    @abstractmethod
    def stop_agent(self, number: signal.Signals) -> None: ...

    @abstractmethod
    def restart_ended_agent(self) -> int | None:
        """Returns the exit code of an agent that has ended by itself since the last call."""

    @abstractmethod
    def set_variables(self, variables: dict[str, str]) -> None:
        """They are for its agent, and must be set before the first boot."""

    def lose_state(self, component: str) -> None:
        """Leaves an empty directory, as a disk does that is not mounted."""
        folder = self.data / "state" / component
        folder.rename(self.data / "lost")
        folder.mkdir()
        shutil.rmtree(self.data / "lost")

    def reinstall(self) -> None:
        """Leaves it nothing but its key."""
        shell(f"find {self.data} -mindepth 1 ! -path {self.data}/identity.key -delete")
        self.config.unlink()

    def boot(self) -> None:
        init = self.power_on()
        run("nsenter", "-t", init, "-n", "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1")
        # The same hardware address each time, or neighbours would send to the old one for a while.
        call("plug", init, self.address, os.getpid(), BRIDGE, self.name, "address", f"02:00:00:00:00:{self.number:02x}")
        self.init = init

    def cut_power(self) -> None:
        self.should_run = False
        init, self.init = self.init, None
        if init is not None:
            # The cable goes first, or the kernel would close every connection politely.
            shell(f"ip link set {self.name} down")
            send(init, signal.SIGKILL)
            self.until_off()

    @abstractmethod
    def until_off(self) -> None: ...

    def ignore(self, others: Iterable[Machine]) -> None:
        """Drops the packets of these machines, and of no others."""
        rules = "".join(f"ip saddr {other.address} drop; " for other in others)
        table = f"table ip test {{ chain in {{ type filter hook input priority 0; {rules}}}; }}"
        self.change_firewall(f"table ip test\ndelete table ip test\n{table}")

    def change_firewall(self, script: str) -> None:
        # It may lose its power meanwhile, and its rules with it.
        if self.init is not None:
            command = ["nsenter", "-t", str(self.init), "-n", "nft", "-f", "-"]
            subprocess.run(command, input=script, text=True, check=False)

    def processes(self) -> dict[int, str]:
        """Their command lines."""
        found = {}
        for folder in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if os.readlink(folder / "ns/pid") == os.readlink(f"/proc/{self.init}/ns/pid"):
                    found[int(folder.name)] = (folder / "cmdline").read_text().replace("\0", " ").strip()
        return found

    def agents(self) -> list[int]:
        """The launcher, and then the agent itself."""
        lines = {pid: line for pid, line in self.processes().items() if re.match(r"\S*swell agent ", line)}
        return sorted(lines, key=lambda pid: "--launched" in lines[pid])

    def signal_launcher(self, number: signal.Signals) -> None:
        for pid in self.agents()[:1]:
            send(pid, number)

    def signal_agent(self, number: signal.Signals) -> None:
        """Never hits the launcher: nsenter stops along with it, and would not go on when it does."""
        for pid in self.agents()[1:]:
            send(pid, number)

    def fronts(self) -> list[int]:
        return [pid for pid, line in self.processes().items() if re.match(r"\S+ front /", line)]

    def use(self) -> Use:
        process = Path(f"/proc/{self.agents()[-1]}")
        # The agent keeps one copy of its program, which in a debug build outweighs all the rest.
        program = self.data / "swell-for-units"
        program_bytes = program.stat().st_size if program.exists() else 0
        return Use(
            descriptors=len(os.listdir(process / "fd")),
            memory_mib=number_after("RssAnon:", process / "status") // 1024,
            disk_mib=(shutil.disk_usage(self.data).used - program_bytes) >> 20,
            processes=len(self.processes()),
        )

    def fill_disk(self) -> None:
        # Shrinking the disk first saves the memory that filling all of it would take.
        size_kib = shutil.disk_usage(self.data).used // 1024 + 512
        shell(f"mount -o remount,size={size_kib}k {self.data} || true")
        shell(f"cat /dev/zero > {self.data}/ballast 2>/dev/null || true")

    def free_disk(self) -> None:
        shell(f"rm -f {self.data}/ballast; mount -o remount,size={DISK} {self.data}")


class BareMachine(NetworkMachine):
    """Its agent runs the services itself, and this class does what a service manager would."""

    box: subprocess.Popen[bytes]

    def __init__(self, number: int, program: str) -> None:
        super().__init__(number, program)
        self.files = Path(self.name)
        self.files_inside = OWN_FOLDER
        self.variables: dict[str, str] = {}

    def power_on(self) -> int:
        Path(self.name, "boot_id").write_text(f"{uuid.uuid4()}\n")
        # Otherwise the agents would add the front's user to this host. They go into a copy of /etc, since a mount over
        # one file vanishes when the host replaces that file, as useradd does.
        Path(self.name, "passwd").write_text(
            "root:x:0:0::/root:/bin/sh\nswell-_front:x:64000:64000::/:/bin/false\nnobody:x:65534:65534::/:/bin/false\n"
        )
        Path(self.name, "group").write_text("root:x:0:\nswell-_front:x:64000:\nnogroup:x:65534:\n")
        script = f"""mount -t tmpfs run /run
            mkdir {OWN_FOLDER}
            mount --rbind {self.name} {OWN_FOLDER}
            cp --archive /etc /run/etc
            cp --remove-destination {self.name}/passwd {self.name}/group /run/etc
            mount --bind /run/etc /etc
            mount -t tmpfs shm /dev/shm
            mount --bind {self.name}/boot_id /proc/sys/kernel/random/boot_id
            hostname {self.name}
            echo booted
            exec env --ignore-signal=CHLD sleep infinity"""
        command = ["unshare", *NAMESPACES, "--fork", "--mount-proc", "sh", "-ec", script]
        self.box = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        expect(self.box.stdout and self.box.stdout.readline(), f"{self.name} did not boot")
        return first_child(self.box.pid)

    def until_off(self) -> None:
        self.box.wait()

    def set_variables(self, variables: dict[str, str]) -> None:
        self.variables = variables

    def config_inside(self) -> str:
        return f"{OWN_FOLDER}/agent.toml"

    def command(self, *words: str) -> list[str]:
        variables = [f"{name}={value}" for name, value in self.variables.items()]
        enter = ["nsenter", "-t", str(self.init), *NAMESPACES, "--wd"]
        return [*enter, "env", *variables, self.program, *words]

    def start_agent(self) -> None:
        super().start_agent()
        self.should_run = True

    def stop_agent(self, number: signal.Signals) -> None:
        self.should_run = False
        # An agent that was only just started may not be there yet.
        while self.agent.poll() is None:
            self.signal_launcher(number)
            with suppress(subprocess.TimeoutExpired):
                self.agent.wait(5)

    def restart_ended_agent(self) -> int | None:
        if not self.should_run or self.agent.poll() is None:
            return None
        ended = self.agent
        time.sleep(2)
        if not self.should_run or self.agent is not ended:
            return None
        self.start_agent()
        return ended.returncode


class SystemdMachine(NetworkMachine):
    """Debian with the unit that the package installs. Each service has a unit of its own."""

    def __init__(self, number: int, program: str) -> None:
        super().__init__(number, program)
        self.folder = Path(self.name).absolute()
        self.config = self.folder / "root/etc/groundswell/agent.toml"
        self.files = self.folder / "root/usr/lib"
        self.files_inside = "/usr/lib"
        self.exits_read = 0
        self.call("machine_create", call("machine_oldest_suite"))
        units = self.folder / "root/etc/systemd/system"
        shutil.copy(REPOSITORY / "deploy/groundswell.service", units)
        (units / "groundswell.service.d").mkdir()
        (units / "groundswell.service.d/test.conf").write_text(
            "[Service]\nStandardOutput=append:/var/log/agent\n"
            "ExecStopPost=sh -c 'echo $$EXIT_CODE $$EXIT_STATUS >> /var/log/agent-exits'\n"
        )
        self.log = self.folder / "root/var/log/agent"

    def set_variables(self, variables: dict[str, str]) -> None:
        lines = "".join(f"Environment={name}={value}\n" for name, value in variables.items())
        (self.folder / "root/etc/systemd/system/groundswell.service.d/variables.conf").write_text(f"[Service]\n{lines}")

    def reinstall(self) -> None:
        super().reinstall()
        for link in (self.folder / "root/etc/systemd/system").glob("*.wants/*"):
            if "swell" in link.name:
                link.unlink()

    def call(self, function: str, *words: Word) -> str:
        """Calls a function of machine.sh for this machine."""
        return call(function, self.folder, *words)

    def power_on(self) -> int:
        # All machines see this folder.
        shared = Path("shared").absolute()
        mounts = [
            f"--bind={self.data}:/var/lib/groundswell",
            f"--bind={shared}",
            f"--bind-ro={self.program}:/usr/bin/swell",
        ]
        self.call("machine_start", f"--hostname={self.name}", *mounts)
        return int(self.call("machine_init"))

    def until_off(self) -> None:
        self.call("machine_stop")

    def join(self, token: str, *options: Word) -> None:
        self.call("machine_run", "swell", "join", token, "--name", self.name, "--no-start", *options)

    def start_agent(self) -> None:
        self.call("machine_run", "systemctl", "--quiet", "enable", "--now", "--no-block", "groundswell")
        self.should_run = True

    def stop_agent(self, number: signal.Signals) -> None:
        self.should_run = False
        if number == signal.SIGKILL:
            # The unit starts it again by itself.
            self.signal_launcher(number)
        else:
            self.call("machine_run", "systemctl", "stop", "groundswell")

    def restart_ended_agent(self) -> int | None:
        exits = self.folder / "root/var/log/agent-exits"
        lines = exits.read_text().splitlines() if exits.exists() else []
        if len(lines) == self.exits_read:
            return None
        how, _, status = lines[self.exits_read].partition(" ")
        self.exits_read += 1
        # Only a fault of this test sends SIGKILL.
        if status == "KILL" or not self.should_run:
            return None
        return int(status) if how == "exited" else 128
