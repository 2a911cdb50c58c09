"""Answers with the status that the system's libgreeting gives it. `/stock` needs the machine in /etc/stock."""

import ctypes
import os
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

greeting = ctypes.CDLL("/usr/lib/libgreeting.so")


def has_stock() -> bool:
    setting = Path("/etc/stock")
    if not setting.exists():
        return True
    try:
        socket.create_connection((setting.read_text().strip(), 8001), timeout=1).close()
    except OSError:
        return False
    return True


class Handler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        lacks_stock = self.path == "/stock" and not has_stock()
        self.send_response_only(500 if lacks_stock else greeting.status(self.path == "/"))
        self.send_header("Content-Length", "0")
        self.end_headers()


ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
