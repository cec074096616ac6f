"""Passes packets between the interfaces `near` and `far` after a delay, until standard input closes: SECONDS

Not every kernel has netem.
"""

import contextlib
import fcntl
import os
import select
import struct
import sys
import time
from collections import deque

# linux/if_tun.h
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


def create_interface(name: bytes) -> int:
    descriptor = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH22x", name, IFF_TUN | IFF_NO_PI))
    return descriptor


def main() -> None:
    delay = float(sys.argv[1])
    near, far = create_interface(b"near"), create_interface(b"far")
    print("ready", flush=True)
    delayed: deque[tuple[float, int, bytes]] = deque()
    while True:
        pause = max(0.0, delayed[0][0] - time.monotonic()) if delayed else None
        readable, _, _ = select.select([0, near, far], [], [], pause)
        if 0 in readable:
            return
        for source in readable:
            with contextlib.suppress(BlockingIOError):
                for _ in range(64):
                    delayed.append((time.monotonic() + delay, far if source == near else near, os.read(source, 9000)))
        while delayed and delayed[0][0] <= time.monotonic():
            _, sink, packet = delayed.popleft()
            # An interface that is still down loses its packets.
            with contextlib.suppress(OSError):
                os.write(sink, packet)


if __name__ == "__main__":
    main()
