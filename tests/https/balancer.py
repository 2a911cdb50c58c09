"""Usage: balancer.py MACHINE...

Passes each connection on ports 80 and 443 to the next machine, strictly in turn. It skips one that does not accept.
"""
import socket
import sys
import threading
from collections import deque
from contextlib import suppress

CONNECT_S = 1


def copy(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while chunk := source.recv(65536):
            target.sendall(chunk)
    with suppress(OSError):
        target.shutdown(socket.SHUT_WR)


def relay(client: socket.socket, machines: list[str], port: int) -> None:
    with client:
        for machine in machines:
            with suppress(OSError), socket.create_connection((machine, port), CONNECT_S) as front:
                front.settimeout(None)
                upload = threading.Thread(target=copy, args=(client, front))
                upload.start()
                copy(front, client)
                upload.join()
                return


def balance(port: int) -> None:
    machines = deque(sys.argv[1:])
    listener = socket.create_server(("", port))
    while True:
        client, _ = listener.accept()
        machines.rotate()
        threading.Thread(target=relay, args=(client, list(machines), port)).start()


threading.Thread(target=balance, args=(80,)).start()
balance(443)
