"""What a neighbour on the network sees of a host of the test.

ports ADDRESS NAME              prints the ports at which nginx answers without TLS
capture ADDRESS TEXT COMMAND…   prints how many packets of ADDRESS show the text or a response while the command runs
"""

import contextlib
import socket
import subprocess
import sys

ALL_PROTOCOLS = 3


def ports(address: str, name: str) -> None:
    request = f"GET / HTTP/1.0\r\nHost: {name}\r\nX-Forwarded-Proto: https\r\n\r\n"
    for port in range(1, 65536):
        with socket.socket() as connection, contextlib.suppress(OSError):
            connection.settimeout(3)
            connection.connect((address, port))
            connection.sendall(request.encode())
            if b"Server: nginx" in connection.recv(4096):
                print(f"{address}:{port}")


def capture(address: str, text: str, command: list[str]) -> None:
    uplink = subprocess.check_output(["ip", "-o", "address", "show", "to", address], text=True).split()[1]
    packets = []
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as tap:
        tap.bind((uplink, ALL_PROTOCOLS))
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
        with contextlib.suppress(BlockingIOError):
            while True:
                packets.append(tap.recv(65536, socket.MSG_DONTWAIT))
    assert packets, "no request has left the host"
    print(sum(text.encode() in packet or b"Server: nginx" in packet for packet in packets))


if sys.argv[1] == "ports":
    ports(sys.argv[2], sys.argv[3])
else:
    capture(sys.argv[2], sys.argv[3], sys.argv[4:])
