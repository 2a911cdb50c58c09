"""A virtual machine. Each boot is one run of QEMU."""

import re
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from disk import Disk
from harness.checks import Failure, expect
from harness.waiting import within
from setting import Setting, copy


class VirtualMachine:
    def __init__(self, setting: Setting, disk: Disk, secure_boot: bool = False) -> None:
        self.folder, self.disk, self.secure_boot = setting.folder, disk, secure_boot
        self.firmware = "4M.snakeoil.fd" if secure_boot else "4M.fd"
        self.process, self.port, self.boots, self.boot_offset = None, None, 0, 0
        self.logs_writes = False
        # Without network, and the disk stays as it is.
        self.is_isolated = False
        self.log = (self.folder / "console.log").open("ab", buffering=0)
        copy(f"/usr/share/OVMF/OVMF_VARS_{self.firmware}", self.folder / "variables.fd")
        setting.cleanup.callback(self.cut_power)

    def write_log(self, boot: int) -> Path:
        return self.folder / f"writes-{boot}.log"

    def drive(self) -> str:
        if self.is_isolated:
            return f"format=raw,file={self.disk.file},snapshot=on"
        if not self.logs_writes:
            return f"format=raw,file={self.disk.file},cache=unsafe"
        # `cache=unsafe` would keep flushes out of the log.
        self.write_log(self.boots).touch()
        return f"driver=blklogwrites,file.filename={self.disk.file},log.filename={self.write_log(self.boots)}"

    def start(self) -> None:
        self.cut_power()
        self.boots += 1
        self.log.write(f"\n=== boot {self.boots} at {time.strftime('%T')}\n".encode())
        self.boot_offset = self.mark()
        self.port, theirs = socket.socketpair()
        self.port.settimeout(0.5)
        options = [
            ("-accel", "tcg"),
            ("-machine", f"q35,smm={'on' if self.secure_boot else 'off'}"),
            ("-m", "1536"),
            ("-display", "none"),
            ("-global", f"driver=cfi.pflash01,property=secure,value={'on' if self.secure_boot else 'off'}"),
            ("-drive", f"if=pflash,format=raw,readonly=on,file=/usr/share/OVMF/OVMF_CODE_{self.firmware}"),
            ("-drive", f"if=pflash,format=raw,file={self.folder}/variables.fd"),
            ("-drive", f"if=none,id=disk,{self.drive()}"),
            ("-device", "virtio-blk-pci,drive=disk,bootindex=0"),
            ("-device", "virtio-rng-pci"),
            ("-serial", "stdio"),
            ("-chardev", f"socket,id=commands,fd={theirs.fileno()}"),
            ("-serial", "chardev:commands"),
        ]
        if not self.is_isolated:
            options += [("-netdev", "user,id=net,ipv6=off"), ("-device", "virtio-net-pci,netdev=net,romfile=")]
        words = ["qemu-system-x86_64", "-nodefaults", "-no-reboot", *(word for pair in options for word in pair)]
        with theirs:
            self.process = subprocess.Popen(
                words, stdin=subprocess.DEVNULL, stdout=self.log, stderr=self.log, pass_fds=[theirs.fileno()]
            )

    def cut_power(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.port.close()
            self.process = None

    def tend(self) -> None:
        """Completes a reboot."""
        if self.process.poll() is not None:
            expect(self.process.returncode == 0, f"QEMU ended with {self.process.returncode}")
            self.start()

    def wait_for(self, what: str, condition: Callable[[], object], seconds: float = 300) -> object:
        return within(seconds, what, lambda: self.tend() or condition())

    def mark(self) -> int:
        return (self.folder / "console.log").stat().st_size

    def console(self, since: int = 0) -> str:
        return (self.folder / "console.log").read_bytes()[since:].decode(errors="replace")

    def events(self, since: int = 0) -> list[str]:
        return re.findall(r"<event (.*?)>", self.console(since))

    def wait_until_up(self) -> None:
        # Before that the firmware would take a command for keys.
        self.wait_for("the machine to boot", lambda: "<event boot" in self.console(self.boot_offset), 120)

    def run(self, command: str, seconds: float = 300) -> str:
        """Asks again if the machine reboots meanwhile."""
        deadline = time.monotonic() + seconds
        while True:
            self.wait_until_up()
            try:
                output, code = self.exchange(command, deadline)
            except ConnectionError:
                self.process.wait()
                continue
            expect(code == "0", f"`{command}` failed in the guest: {output}")
            return output.strip()

    def exchange(self, command: str, deadline: float) -> tuple[str, ...]:
        self.port.sendall(f"echo @begin@; {command}\n".encode())
        received = b""
        while not (found := re.search(r"@begin@(.*)@exit (\d+)@", received.decode(errors="replace"), re.S)):
            if time.monotonic() > deadline:
                raise Failure(f"the guest did not finish `{command}`")
            try:
                more = self.port.recv(65536)
            except TimeoutError:
                continue
            if not more:
                raise ConnectionError
            received += more
        return found.groups()
