"""A fleet of three: two agents on the host's loopback, and one in the guest, which alone takes releases."""

import shutil
from pathlib import Path

import systems
from disk import Disk
from harness.agents import Machine
from harness.checks import Json, expect, run
from harness.fleet import Fleet
from harness.network import free_udp_port
from harness.waiting import within
from machine import VirtualMachine
from packages import Kernel
from setting import HERE, Setting, copy, write

WEB = """run = ["./web"]
[ports]
http = { address = 8080, opened_by = "program", from = "everyone" }
[ready]
tcp = true
"""
GUEST = """data = "/var/lib/groundswell"
fleet = "fleet/fleet.bundle"
listen = ["/ip4/0.0.0.0/udp/7946/quic-v1"]
[[component]]
name = "os"
allow = { boot = true }
[[component]]
name = "web"
"""


def kernel_tree(
    folder: Path, kernel: Kernel, options: str = "", has_init: bool = True, modules: list[str] | None = None
) -> Path:
    """A release's files, with all of the kernel's modules unless some are named."""
    copy(kernel.image, folder / "vmlinuz")
    systems.initrd(kernel, folder / "initrd.img", has_init)
    kernel.copy_modules(folder / "modules", modules)
    write(
        folder / "component.toml",
        f'kind = "kernel"\n[boot]\nkernel = "vmlinuz"\ninitrd = "initrd.img"\nmodules = "modules/{kernel.release}"\n'
        f'options = "{options}"\ndrain = ["/usr/bin/event", "drain"]\nundrain = ["/usr/bin/event", "undrain"]\n',
    )
    return folder


class BootFleet(Fleet):
    # This is the guest, from `boot` on.
    machine: VirtualMachine

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting.swell)
        self.setting = setting
        self.folder = setting.folder
        a, b = self.agents = [Machine(name, setting.swell) for name in "ab"]
        self.found()
        self.enrol(self.agents)
        self.guest = self.json("identity", "--data", "data/agent")["node"]
        self.swell("fleet", "enrol", self.guest, "--labels", "class=guest")

        ports = {a: free_udp_port(), b: free_udp_port()}
        for agent, other in [(a, b), (b, a)]:
            agent.configure(ports[agent], [other.peer(ports[other])])
            agent.start_agent()
            setting.cleanup.callback(agent.kill_agent)
        # QEMU shows the host's loopback at 10.0.2.2.
        peers = [agent.peer(port, "10.0.2.2") for agent, port in ports.items()]
        write(self.folder / "data/etc/agent.toml", f"bootstrap = {peers}\n{GUEST}")
        copy(self.folder / "fleet/fleet.bundle", self.folder / "data/etc/fleet/fleet.bundle")
        shutil.copy(setting.swell, self.folder / "data/swell")
        within(60, "the first agent", a.is_listening)
        self.desk = a

    def stop_agents(self) -> None:
        for agent in self.agents:
            agent.kill_agent()

    def boot(self, boot: Path, roots: dict[str, tuple[int, Path | None]], secure_boot: bool = False) -> VirtualMachine:
        """Starts the guest on a new disk, and gives it `web`."""
        partitions = {"boot": (128, boot), "data": (2048, self.folder / "data"), **roots}
        self.machine = VirtualMachine(self.setting, Disk(self.folder / "disk.img", partitions), secure_boot)
        self.machine.start()
        copy(HERE / "guest/web", self.folder / "web/web")
        write(self.folder / "web/index.html", "hello")
        write(self.folder / "web/component.toml", WEB)
        self.machine.wait_until_up()
        self.expect_ending(self.release("web", "1", self.folder / "web", trial=2), "done")
        return self.machine

    def release(self, component: str, version: str, tree: Path, trial: int | None = None, bake: int = 1) -> str:
        plan = f'waves = ["100%"]\ntrial_s = {trial or self.setting.trial}\nbake_s = {bake}\nrevert_spread_s = 1\n'
        write(self.folder / "plan.toml", plan)
        return self.publish(component, version, tree, "--class", "guest")

    def state(self, rollout: str) -> Json:
        return next((one for one in self.rollouts() if one["rollout"] == rollout), {})

    def vote(self, rollout: str) -> Json:
        """The guest's, as the host's agents have it."""
        return next((vote for vote in self.state(rollout).get("votes", []) if vote["node"] == self.guest), {})

    def explain(self, rollout: str) -> str:
        # It does not exit with 0 for a stopped rollout.
        return run(*self.command("rollout", "explain", rollout), check=False)

    def ending(self, rollout: str) -> object:
        return self.machine.wait_for("the rollout's end", lambda: self.state(rollout).get("ending"), 600)

    def expect_ending(self, rollout: str, wanted: str) -> None:
        expect(self.ending(rollout) == wanted, f"the rollout should be {wanted}: {self.explain(rollout)}")

    def expect_reason(self, rollout: str, words: str) -> Json:
        """The rollout stops, and `swell rollout explain` says why."""
        self.expect_ending(rollout, "stopped")
        self.machine.wait_for(f"`swell rollout explain` to say: {words}", lambda: words in self.explain(rollout), 180)
        return self.vote(rollout).get("note")

    def expect_at_work(self, kernel: Kernel) -> None:
        running = self.machine.run("uname -r")
        expect(running == kernel.release, f"{running} runs, and not {kernel.release}")

        def page() -> str:
            return self.machine.run("busybox wget -qO- http://127.0.0.1:8080/ || true")

        self.machine.wait_for("`web` to answer", lambda: page() == "hello", 90)
