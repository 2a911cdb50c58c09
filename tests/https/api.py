"""Answers each request with what it was told of it, its own version, and its machine."""
import os
import socket
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

VERSION = Path("version").read_text().strip()
# Every switch should meet requests that are under way.
WORK_S = 0.05


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        prefix, client, scheme = (self.headers[f"X-Forwarded-{name}"] for name in ("Prefix", "For", "Proto"))
        text = f"{self.path} under {prefix} for {client} by {scheme}, version {VERSION} on {socket.gethostname()}"
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(WORK_S)
        self.do_GET()


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
