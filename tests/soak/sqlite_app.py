"""A service with a SQLite database. It runs each line of a session as SQL, and answers with one line, as psql does."""
import os
import socketserver
import sqlite3
import sys
import uuid
from contextlib import closing
from pathlib import Path

FILE = Path(os.environ["STATE_DIRECTORY"], "notes.db")
LIFE = uuid.uuid4().hex


class Session(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        with closing(sqlite3.connect(FILE, isolation_level=None)) as database:
            database.create_function("life", 0, lambda: LIFE)
            for line in self.rfile:
                # A statement is committed only once all of its rows have been read.
                rows = database.execute(line.decode()).fetchall()
                self.wfile.write(" ".join(str(row[0]) for row in rows).encode() + b"\n")


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True


if __name__ == "__main__":
    Server(("", int(sys.argv[1])), Session).serve_forever()
