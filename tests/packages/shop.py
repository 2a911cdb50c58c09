"""`shop.py web` takes orders into PostgreSQL, and `shop.py worker` ships each of them once."""
import os
import signal
import socket
import sys
import threading
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import psycopg2

VERSION = Path("version").read_text().strip()
SHIP = """
    WITH taken AS (UPDATE orders SET is_shipped = true WHERE NOT is_shipped RETURNING id)
    INSERT INTO shipments SELECT id FROM taken"""


class Database:
    """A name does not resolve for some seconds while an agent restarts, so this keeps the last address."""

    def __init__(self) -> None:
        self._address: str | None = None

    def find(self) -> str | None:
        with suppress(socket.gaierror):
            self._address = socket.gethostbyname("db.swell.internal")
        return self._address


database = Database()


def execute(statement: str, *values: object) -> None:
    # Each statement has a new connection and a single attempt, so that a short outage fails a request.
    connection = psycopg2.connect(os.environ["DATABASE_URL"], hostaddr=database.find())
    with closing(connection), connection, connection.cursor() as cursor:
        cursor.execute(statement, values)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if self.path == "/database":
            execute("SELECT 1")
        text = f"version {VERSION}"
        self.send_response_only(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        execute("INSERT INTO orders (sent_ms) VALUES (%s)", int(self.path.partition("?")[2]))
        self.do_GET()


def ship() -> None:
    ending = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: ending.set())
    while not ending.wait(2):
        execute(SHIP)


if sys.argv[1] == "worker":
    ship()
else:
    ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
