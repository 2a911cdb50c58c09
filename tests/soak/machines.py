"""A machine with an agent: namespaces with a bare agent in them, or a container in which systemd runs it."""
import json
import os
import re
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
import uuid
from abc import ABC, abstractmethod
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from clocks import Clock

REPOSITORY = Path(__file__).resolve().parents[2]
DISK = "600m"
# The name of api. Every machine is a front of it, and only some have a replica.
HOST = "api.test"
COMPONENTS = f"web,site,api,{HOST}.certificate,cron,jobs,jobs-worker,jobs.variables,notes,db,model"
# Where a bare machine sees its folder, since the front's user may be unable to reach the real one.
OWN_FOLDER = "/run/machine"
NAMESPACES = ["--net", "--mount", "--uts", "--ipc", "--pid"]
JOIN_OPTIONS = ["--allow", "run", "--no-start"]
Json = Any


def shell(script: str) -> None:
    subprocess.run(["bash", "-ec", script], check=True)


@cache
def own_root() -> ssl.SSLContext:
    """Fails until the first deployment of api has made the root."""
    return ssl.create_default_context(cafile=f"fleet/roots/{HOST}.crt")


def get(address: str | tuple[str, int], path: str, timeout: float, has_tls: bool = False) -> tuple[int, str]:
    """The status and the body, or 0 and the error."""
    family = socket.AF_UNIX if isinstance(address, str) else socket.AF_INET
    try:
        link = socket.socket(family)
        if has_tls:
            link = own_root().wrap_socket(link, server_hostname=HOST)
        with link:
            link.settimeout(timeout)
            link.connect(address)
            link.sendall(f"GET {path} HTTP/1.0\r\nHost: {HOST}\r\n\r\n".encode())
            head, _, body = link.makefile("rb").read().partition(b"\r\n\r\n")
            return int(head.split()[1]), body.decode()
    except (OSError, IndexError) as error:
        return 0, repr(error)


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


class Machine(ABC):
    def __init__(self, number: int, swell: str) -> None:
        self.number = number
        self.swell = swell
        self.name = f"m{number}"
        self.address = f"10.88.0.{number}"
        self.data = Path(self.name, "data").absolute()
        self.socket = f"{self.name}/data/agent.sock"
        self.config = Path(self.name, "agent.toml")
        self.log = Path(self.name, "log")
        self.components = COMPONENTS
        # The first process of the machine, while it is on.
        self.init: int | None = None
        # Held by the fault that hits it.
        self.turn = threading.Lock()
        self.should_run = False
        self.first_use: Use | None = None
        # Only if its clock may be wrong.
        self.clock: Clock | None = None
        self.data.mkdir(parents=True)
        shell(f"mount -t tmpfs -o size={DISK},mode=755 disk {self.data}")

    @abstractmethod
    def power_on(self) -> int:
        """Returns the first process."""

    @abstractmethod
    def join(self, token: str, peers: list[str]) -> None: ...

    @abstractmethod
    def start_agent(self) -> None: ...

    @abstractmethod
    def stop_agent(self, number: signal.Signals) -> None: ...

    @abstractmethod
    def restart_ended_agent(self) -> int | None:
        """Returns the exit code of an agent that has ended by itself since the last call."""

    @abstractmethod
    def get_own_clock(self) -> None:
        """Must be called before the first boot."""

    def node(self) -> str:
        """Its id in the fleet, even while it is off."""
        command = [self.swell, "identity", "--data", str(self.data), "--json"]
        return str(json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["node"])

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
        inside = f"nsenter -t {init} -n"
        # The same hardware address each time, or neighbours would send to the old one for a while.
        shell(f"""ip link del {self.name} 2>/dev/null || true
            ip link add {self.name} type veth peer name eth0 address 02:00:00:00:00:{self.number:02x} netns {init}
            ip link set {self.name} master br0 up
            {inside} sysctl -qw net.ipv6.conf.all.disable_ipv6=1
            {inside} ip link set lo up
            {inside} ip address add {self.address}/24 dev eth0
            {inside} ip link set eth0 up""")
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

    def ignore(self, others: list["Machine"]) -> None:
        """Drops the packets of these machines, and of no others."""
        rules = "".join(f"ip saddr {other.address} drop; " for other in others)
        table = f"table ip soak {{ chain in {{ type filter hook input priority 0; {rules}}}; }}"
        self.change_firewall(f"table ip soak\ndelete table ip soak\n{table}")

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
        for pid in self.agents()[-1:]:
            send(pid, number)

    def api(self, path: str) -> Json:
        status, body = get(self.socket, path, 10)
        return json.loads(body) if status == 200 else None

    def ask_front(self, timeout: float) -> tuple[int, str]:
        return get((self.address, 443), "/", timeout, has_tls=True)

    def fronts(self) -> list[int]:
        return [pid for pid, line in self.processes().items() if re.match(r"\S+ front /", line)]

    def use(self) -> Use:
        process = Path(f"/proc/{self.agents()[-1]}")
        memory_kib = int(re.findall(r"RssAnon:\s*(\d+)", (process / "status").read_text())[0])
        return Use(
            descriptors=len(os.listdir(process / "fd")),
            memory_mib=memory_kib // 1024,
            disk_mib=shutil.disk_usage(self.data).used >> 20,
            processes=len(self.processes()),
        )

    def fill_disk(self) -> None:
        # Shrinking the disk first saves the memory that filling all of it would take.
        size_kib = shutil.disk_usage(self.data).used // 1024 + 512
        shell(f"mount -o remount,size={size_kib}k {self.data} || true")
        shell(f"cat /dev/zero > {self.data}/ballast 2>/dev/null || true")

    def free_disk(self) -> None:
        shell(f"rm -f {self.data}/ballast; mount -o remount,size={DISK} {self.data}")


class BareMachine(Machine):
    """Its agent runs the services itself, and this class does what a service manager would."""

    box: subprocess.Popen[bytes]
    agent: subprocess.Popen[bytes]

    def power_on(self) -> int:
        Path(self.name, "boot_id").write_text(f"{uuid.uuid4()}\n")
        # Otherwise the agents would add the front's user to this host.
        Path(self.name, "passwd").write_text(
            "root:x:0:0::/root:/bin/sh\nswell-_front:x:64000:64000::/:/bin/false\nnobody:x:65534:65534::/:/bin/false\n"
        )
        Path(self.name, "group").write_text("root:x:0:\nswell-_front:x:64000:\nnogroup:x:65534:\n")
        script = f"""mount -t tmpfs run /run
            mkdir {OWN_FOLDER}
            mount --rbind {self.name} {OWN_FOLDER}
            mount --bind {self.name}/passwd /etc/passwd
            mount --bind {self.name}/group /etc/group
            mount -t tmpfs shm /dev/shm
            mount --bind {self.name}/boot_id /proc/sys/kernel/random/boot_id
            hostname {self.name}
            echo booted
            exec env --ignore-signal=CHLD sleep infinity"""
        command = ["unshare", *NAMESPACES, "--fork", "--mount-proc", "sh", "-ec", script]
        self.box = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert self.box.stdout and self.box.stdout.readline(), f"{self.name} did not boot"
        return first_child(self.box.pid)

    def until_off(self) -> None:
        self.box.wait()

    def get_own_clock(self) -> None:
        self.clock = Clock(Path(self.name), OWN_FOLDER)
        self.clock.install()

    def inside(self, *words: str) -> list[str]:
        variables = [f"{name}={value}" for name, value in self.clock.variables().items()] if self.clock else []
        enter = ["nsenter", "-t", str(self.init), *NAMESPACES, "--wd"]
        return [*enter, "env", *variables, self.swell, *words]

    def join(self, token: str, peers: list[str]) -> None:
        config = f"{OWN_FOLDER}/agent.toml"
        words = ["--config", config, "--name", self.name, "--component", self.components, *JOIN_OPTIONS, *peers]
        subprocess.run(self.inside("join", token, *words), check=True, capture_output=True)
        assert not re.search(r"^dns", self.config.read_text(), re.MULTILINE), "it would change this host's resolv.conf"

    def start_agent(self) -> None:
        with self.log.open("ab") as log:
            command = self.inside("agent", "--config", f"{OWN_FOLDER}/agent.toml")
            self.agent = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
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


class SystemdMachine(Machine):
    """Debian with the unit that the package installs. Each service has a unit of its own."""

    def __init__(self, number: int, swell: str) -> None:
        super().__init__(number, swell)
        self.folder = Path(self.name).absolute()
        self.config = self.folder / "root/etc/groundswell/agent.toml"
        self.exits_read = 0
        self.call("machine_create", self.call("machine_oldest_suite").strip())
        units = self.folder / "root/etc/systemd/system"
        shutil.copy(REPOSITORY / "deploy/groundswell.service", units)
        (units / "groundswell.service.d").mkdir()
        (units / "groundswell.service.d/soak.conf").write_text(
            "[Service]\nStandardOutput=append:/var/log/agent\n"
            "ExecStopPost=sh -c 'echo $$EXIT_CODE $$EXIT_STATUS >> /var/log/agent-exits'\n"
        )
        self.log = self.folder / "root/var/log/agent"

    def get_own_clock(self) -> None:
        self.clock = Clock(self.folder / "root/usr/lib", "/usr/lib")
        self.clock.install()
        lines = "".join(f"Environment={name}={value}\n" for name, value in self.clock.variables().items())
        (self.folder / "root/etc/systemd/system/groundswell.service.d/clock.conf").write_text(f"[Service]\n{lines}")

    def reinstall(self) -> None:
        super().reinstall()
        for link in (self.folder / "root/etc/systemd/system").glob("*.wants/*"):
            if "swell" in link.name:
                link.unlink()

    def call(self, function: str, *words: str) -> str:
        """Calls a function of machine.sh for this machine."""
        script = f'source {REPOSITORY}/tests/systemd/machine.sh && "$@"'
        command = ["bash", "-c", script, "bash", function, str(self.folder), *words]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout

    def power_on(self) -> int:
        shared = Path("shared").absolute()
        mounts = [
            f"--bind={self.data}:/var/lib/groundswell",
            f"--bind={shared}",
            f"--bind-ro={self.swell}:/usr/bin/swell",
        ]
        self.call("machine_start", f"--hostname={self.name}", *mounts)
        return int(self.call("_machine_init"))

    def until_off(self) -> None:
        self.call("machine_stop")

    def join(self, token: str, peers: list[str]) -> None:
        words = ["--name", self.name, "--component", self.components, *JOIN_OPTIONS, "--allow", "upgrades", *peers]
        self.call("machine_run", "swell", "join", token, *words)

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
