"""Clients of agents and of the services under test. None of them retries."""
import http.client
import socket
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import TypeVar

T = TypeVar("T")
# A string is the path of a Unix socket.
Address = str | tuple[str, int]
# The status and the body, or 0 and the error.
Answer = tuple[int, str]


def connect(address: Address, timeout: float, host: str, trust: ssl.SSLContext | None) -> socket.socket:
    """With `trust` it speaks TLS, and the certificate must be for `host`."""
    if not isinstance(address, str):
        link = socket.create_connection(address, timeout)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return trust.wrap_socket(link, server_hostname=host) if trust else link
    link = socket.socket(socket.AF_UNIX)
    link.settimeout(timeout)
    try:
        link.connect(address)
    except OSError:
        link.close()
        raise
    return link


def get(
    address: Address, path: str, timeout: float, host: str = "localhost", trust: ssl.SSLContext | None = None
) -> Answer:
    """Asks in HTTP/1.0, and reads until the server closes the connection."""
    try:
        with connect(address, timeout, host, trust) as link:
            link.sendall(f"GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n".encode())
            head, _, body = link.makefile("rb").read().partition(b"\r\n\r\n")
            return int(head.split()[1]), body.decode()
    except (OSError, IndexError) as error:
        return 0, repr(error)


class Connection(http.client.HTTPConnection):
    """Asks in HTTP/1.1. It connects when it must, and stays open for as long as the server lets it."""

    def __init__(self, address: Address, timeout: float, host: str = "", trust: ssl.SSLContext | None = None) -> None:
        if host or isinstance(address, str):
            super().__init__(host or "agent")
        else:
            super().__init__(*address)
        self._address = address
        self._timeout = timeout
        self._trust = trust
        # This is the serial number of the last certificate.
        self.serial = ""

    def connect(self) -> None:
        self.sock = connect(self._address, self._timeout, self.host, self._trust)
        if isinstance(self.sock, ssl.SSLSocket):
            self.serial = str((self.sock.getpeercert() or {})["serialNumber"])

    def ask(self, path: str, body: str | None = None, headers: dict[str, str] | None = None) -> Answer:
        """With a body it is a POST."""
        try:
            self.request("GET" if body is None else "POST", path, body, headers or {})
            response = self.getresponse()
            return response.status, response.read().decode(errors="replace")
        except (OSError, http.client.HTTPException) as error:
            self.close()
            return 0, repr(error)


def ask(address: Address, path: str, timeout: float, json_body: str | None = None) -> Answer:
    """Asks once, on a connection of its own."""
    with closing(Connection(address, timeout)) as connection:
        return connection.ask(path, json_body, {"Content-Type": "application/json"} if json_body else None)


@contextmanager
def load(clients: Sequence[Callable[[], T]], pause_s: float) -> Iterator[list[tuple[T, float]]]:
    """Calls each client again and again in a thread of its own. Yields what they have returned so far, and when."""
    outcomes: list[tuple[T, float]] = []
    is_over = threading.Event()

    def repeat(client: Callable[[], T]) -> None:
        while not is_over.is_set():
            outcomes.append((client(), time.monotonic()))
            is_over.wait(pause_s)

    with ThreadPoolExecutor(len(clients) or 1) as pool:
        threads = [pool.submit(repeat, client) for client in clients]
        try:
            yield outcomes
        finally:
            is_over.set()
    for thread in threads:
        thread.result()
