"""The simplest machine: a folder on this host, and an agent that is a child of the script."""
import json
import re
import subprocess
from collections.abc import Iterable
from functools import cached_property
from pathlib import Path

from harness.checks import Json, Word, expect, run
from harness.clients import ask


class Machine:
    agent: subprocess.Popen[bytes]
    # Its agent has this long for an answer.
    answer_s = 10

    def __init__(
        self, name: str, program: str, address: str = "127.0.0.1", environment: dict[str, str] | None = None
    ) -> None:
        self.name = name
        self.program = program
        self.address = address
        self.environment = environment
        self.config = Path(name, "agent.toml")
        self.data = Path(name, "data")
        self.log = Path(name, "log")
        # The whole path could be too long for a socket.
        self.socket = f"{name}/data/agent.sock"

    @cached_property
    def identity(self) -> Json:
        """Makes its key, if it has none."""
        return json.loads(run(self.program, "identity", "--data", self.data, "--json"))

    @cached_property
    def node(self) -> str:
        """Its id in the fleet, even while it is off."""
        return str(self.identity["node"])

    def peer(self, port: int, host: str = "127.0.0.1") -> str:
        """The address by which others reach it, if it was configured with this port."""
        return f"/ip4/{host}/udp/{port}/quic-v1/p2p/{self.identity['peer']}"

    def configure(self, port: int, peers: Iterable[str] = (), more: str = "") -> None:
        """Writes the agent.toml of a machine that is enrolled by its key, and does not join."""
        self.config.write_text(f"""data = "data"
fleet = "../fleet/fleet.bundle"
listen = ["/ip4/{self.address}/udp/{port}/quic-v1"]
bootstrap = {json.dumps(list(peers))}
{more}""")

    def join(self, token: str, *options: Word) -> None:
        """Writes its files, and starts nothing."""
        words = ["join", token, "--config", self.config_inside(), "--name", self.name, "--no-start", *options]
        run(*self.command(*map(str, words)), env=self.environment)
        expect(not re.search(r"^dns", self.config.read_text(), re.M), "it would change this host's resolv.conf")

    def prepend_config(self, line: str) -> None:
        self.config.write_text(f"{line}\n{self.config.read_text()}")

    def config_inside(self) -> str:
        """The path under which its programs see agent.toml."""
        return str(self.config)

    def command(self, *words: str) -> list[str]:
        """Returns the command that runs its program on it."""
        return [self.program, *words]

    def agent_command(self) -> list[str]:
        return self.command("agent", "--config", self.config_inside())

    def start_agent(self) -> None:
        with self.log.open("ab") as log:
            self.agent = subprocess.Popen(
                self.agent_command(), env=self.environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def kill_agent(self) -> None:
        self.agent.kill()
        self.agent.wait()

    def is_listening(self) -> bool:
        return Path(self.socket).exists()

    def api(self, path: str) -> Json:
        """Returns None if its agent does not answer."""
        status, body = ask(self.socket, path, self.answer_s)
        return json.loads(body) if status == 200 else None

    def status(self) -> Json:
        return self.api("/v1/status")
