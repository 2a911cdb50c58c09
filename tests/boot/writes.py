"""Reads the log of QEMU's blklogwrites driver, and makes the disk as it was at any moment."""

import os
import struct
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

SECTOR = 512
FLUSH, DISCARD = 1, 4


class Write(NamedTuple):
    offset: int
    data: bytes
    # How many writes the drive had been told to make durable when this one came.
    durable: int


def read_logs(*logs: bytes) -> list[Write]:
    writes, durable = [], 0
    for log in logs:
        at = SECTOR
        while at + SECTOR <= len(log):
            sector, count, flags = struct.unpack_from("<QQQ", log, at)
            at += SECTOR
            if flags & FLUSH:
                durable = len(writes)
            elif count and not flags & DISCARD:
                writes.append(Write(sector * SECTOR, log[at : at + count * SECTOR], durable))
                at += count * SECTOR
    return writes


class Replay:
    def __init__(self, file: Path, writes: list[Write]) -> None:
        self.file, self.writes, self.undo = file, writes, []

    def go_to(self, count: int, lost: Collection[int] = ()) -> None:
        """The disk after `count` writes, without those whose numbers are in `lost`."""
        with self.file.open("r+b", buffering=0) as disk:
            while self.undo and (len(self.undo) > min([count, *lost]) or any(old is None for old in self.undo)):
                old = self.undo.pop()
                if old is not None:
                    os.pwrite(disk.fileno(), old, self.writes[len(self.undo)].offset)
            for number in range(len(self.undo), count):
                offset, data, _ = self.writes[number]
                self.undo.append(None if number in lost else os.pread(disk.fileno(), len(data), offset))
                if number not in lost:
                    os.pwrite(disk.fileno(), data, offset)
