"""Usage: large.py BUSYBOX MEGABYTES ARCHIVE

Writes the archive of an image with a web server, and one layer of so many random bytes.
"""

import hashlib
import io
import json
import os
import sys
import tarfile
import tempfile


def add(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    entry = tarfile.TarInfo(name)
    entry.size, entry.mode = len(content), 0o755
    archive.addfile(entry, io.BytesIO(content))


busybox, megabytes, path = sys.argv[1:]
with tempfile.NamedTemporaryFile(dir=".") as file, tarfile.open(path, "w") as image:
    with tarfile.open(fileobj=file, mode="w") as layer:
        layer.add(busybox, "busybox")
        add(layer, "index.html", b"large")
        for number in range(int(megabytes) // 100):
            add(layer, f"data-{number}", os.urandom(100_000_000))
    file.seek(0)
    digest = hashlib.file_digest(file, "sha256").hexdigest()
    defaults = {"Cmd": ["/busybox", "httpd", "-f"], "ExposedPorts": {"80/tcp": {}}}
    layers = {"type": "layers", "diff_ids": [f"sha256:{digest}"]}
    config = {"os": "linux", "architecture": "amd64", "config": defaults, "rootfs": layers}
    image.add(file.name, "layer.tar")
    add(image, "config.json", json.dumps(config).encode())
    add(image, "manifest.json", json.dumps([{"Config": "config.json", "Layers": ["layer.tar"]}]).encode())
