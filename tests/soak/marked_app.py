"""The services of `--only environments`. Each says which environment its code, its secret and its data are from.

They write that to one log at every start, so that even a short life on the wrong side is seen.
"""
import json
import os
import socket
import sys
import time
from pathlib import Path

release = json.loads(Path("release.json").read_text())
marks = {"code": release["mark"], "secret": os.environ.get("TOKEN", "").partition("-")[0]}
if release["has_state"]:
    data = Path(os.environ["STATE_DIRECTORY"], "mark")
    if not data.exists():
        data.with_suffix(".new").write_text(release["mark"])
        data.with_suffix(".new").rename(data)
    marks["data"] = data.read_text()

life = json.dumps({
    "component": os.environ["SWELL_COMPONENT"],
    "version": release["version"],
    "machine": socket.gethostname(),
    "started": time.time(),
    "marks": marks,
})
with Path(release["shared"], "marks").open("a") as log:
    log.write(life + "\n")

while sys.argv[1] == "work":
    time.sleep(600)

with socket.create_server(("127.0.0.1", int(os.environ["PORT"]))) as server:
    while True:
        try:
            with server.accept()[0] as link:
                link.settimeout(1)
                link.recv(65536)
                link.sendall(f"HTTP/1.0 200 OK\r\nContent-Length: {len(life)}\r\n\r\n{life}".encode())
        except OSError:
            continue
