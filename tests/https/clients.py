"""Usage: clients.py ROOT MACHINE...

Posts to shop.test/api until SIGTERM, and exits with 1 if a request has failed. Neither a client nor a front repeats a
POST. Each machine gets two clients, of which one keeps its connection. Prints each failure and each new certificate.
"""
import http.client
import signal
import ssl
import sys
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

NAME = "shop.test"
PAUSE_S = 0.05
TIMEOUT_S = 30

trust = ssl.create_default_context(cafile=sys.argv[1])
ending = threading.Event()
printing = threading.Lock()
serials: set[str] = set()


class Connection(http.client.HTTPConnection):
    """Goes straight to one machine, since the balancer would hide a refusal."""

    def connect(self) -> None:
        super().connect()
        self.sock = trust.wrap_socket(self.sock, server_hostname=NAME)
        serial = str((self.sock.getpeercert() or {})["serialNumber"])
        with printing:
            if serial not in serials:
                serials.add(serial)
                print("certificate", serial, "at", time.strftime("%T"))


def post(connection: Connection) -> None:
    connection.request("POST", "/api/orders", b"tea", {"Host": NAME})
    response = connection.getresponse()
    body = response.read()
    if response.status != 200 or not body.startswith(b"/orders under /api"):
        raise http.client.HTTPException(response.status, body[:100])


def be_client(machine: str, keeps_connection: bool) -> Counter[str]:
    counts: Counter[str] = Counter()
    connection = Connection(machine, 443, TIMEOUT_S)
    while not ending.wait(PAUSE_S):
        counts["sent"] += 1
        try:
            post(connection)
        except (OSError, http.client.HTTPException) as error:
            counts["failed"] += 1
            connection.close()
            with printing:
                print(f"failed at {time.strftime('%T')} on {machine}, {keeps_connection=}: {error!r}")
        if not keeps_connection:
            connection.close()
    return counts


def main() -> int:
    signal.signal(signal.SIGTERM, lambda *_: ending.set())
    machines = sys.argv[2:]
    with ThreadPoolExecutor(2 * len(machines)) as pool:
        clients = [pool.submit(be_client, machine, keeps) for machine in machines for keeps in (False, True)]
    counts = sum((client.result() for client in clients), Counter[str]())
    print(f"{counts['failed']} of {counts['sent']} requests failed, through {len(serials) - 1} renewals")
    return 0 if counts["sent"] and not counts["failed"] else 1


sys.exit(main())
