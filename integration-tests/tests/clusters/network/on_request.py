"""Opens a port for one connection, as an FTP server does, and is its own client."""

import itertools
import socket
import sys


def serve() -> None:
    control = socket.create_server(("", 21))
    ports = itertools.cycle(range(31000, 31005))
    while True:
        client, (address, _) = control.accept()
        with client:
            kind = client.recv(9)
            if not kind:
                continue
            with socket.create_server(("", next(ports) if kind == b"range" else 0)) as data:
                client.sendall(b"%d" % data.getsockname()[1])
                first, (other, _) = data.accept()
            with first:
                first.sendall(b"data" if other == address else b"foreign")


def ask(host: str, port: int, kind: str) -> None:
    for _ in range(12):
        with socket.create_connection((host, port), 10) as control:
            control.sendall(kind.encode())
            with socket.create_connection((host, int(control.recv(9))), 10) as data:
                print(data.recv(9).decode())


if sys.argv[1] == "serve":
    serve()
else:
    ask(sys.argv[1], int(sys.argv[2]), sys.argv[3])
