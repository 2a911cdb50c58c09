"""Types into `swell run` on a terminal, as a person would. The arguments are that command line."""

import fcntl
import os
import signal
import struct
import subprocess
import sys
import termios

signal.alarm(60)
keyboard, terminal = os.openpty()


def resize(rows, columns):
    fcntl.ioctl(keyboard, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))


def answer(keys, expected):
    os.write(keyboard, keys)
    seen = b""
    while expected not in seen:
        seen += os.read(keyboard, 4096)
        print(seen, file=sys.stderr)


def start():
    swell = subprocess.Popen(
        sys.argv[1:] + ["--", "env", "PS1=ready>", "sh"],
        stdin=terminal,
        stdout=terminal,
        stderr=terminal,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    )
    answer(b"", b"ready>")
    return swell


resize(31, 101)
before = termios.tcgetattr(terminal)
swell = start()
answer(b"stty size\r", b"31 101")
resize(42, 120)
answer(b"sh -c 'while sleep 0.1; do stty size; done'\r", b"42 120")
answer(b"\x03", b"ready>")
os.write(keyboard, b"sleep 600 & exit 7\r")
assert swell.wait() == 7
assert termios.tcgetattr(terminal) == before

# The shell's parent holds the far end of the line.
swell = start()
answer(b"kill -9 $PPID\r", b"cut short")
assert swell.wait() != 0
assert termios.tcgetattr(terminal) == before
