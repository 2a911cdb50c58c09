"""A disk image with a partition table, made and read without mounting it."""

import os
from pathlib import Path

from harness.checks import run
from setting import MIB


def make_ext4(file: Path, folder: Path, mib: int, offset: int = 0) -> None:
    run("mke2fs", "-qF", "-t", "ext4", "-b", 4096, "-d", folder, "-E", f"offset={offset},nodiscard", file, f"{mib}M")


class Disk:
    def __init__(self, file: Path, partitions: dict[str, tuple[int, Path | None]]) -> None:
        """`partitions` maps each label to its size in MiB and the folder with its files, if any. `boot` is FAT."""
        self.file, self.places, end, table = file, {}, MIB, "label: gpt\n"
        for label, (mib, _) in partitions.items():
            self.places[label] = range(end, end + mib * MIB)
            table += f"start={end // 512}, size={mib}MiB, name={label}, type={'uefi' if label == 'boot' else 'linux'}\n"
            end += mib * MIB
        file.touch()
        os.truncate(file, end + MIB)
        run("sfdisk", "--no-reread", "--no-tell-kernel", file, input=table)
        for label, (mib, folder) in partitions.items():
            start = self.places[label].start
            if label == "boot":
                run("mkfs.vfat", "-F", 32, "-s", 2, "--offset", start // 512, file, mib * 1024)
                run("mcopy", "-s", "-i", f"{file}@@{start}", *folder.iterdir(), "::")
            elif folder:
                make_ext4(file, folder, mib, start)

    def read(self, label: str) -> bytes:
        with self.file.open("rb") as file:
            file.seek(self.places[label].start)
            return file.read(len(self.places[label]))

    def entries(self) -> list[str]:
        """The agent's boot entries."""
        listed = run("mdir", "-b", "-i", f"{self.file}@@{self.places['boot'].start}", "::loader/entries", check=False)
        names = [line.rpartition("/")[2] for line in listed.splitlines()]
        return sorted(name for name in names if name.startswith("swell-"))
