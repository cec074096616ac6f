"""Stalls a thousand uploads to ADDRESS and PORT, and runs COMMAND meanwhile."""

import resource
import selectors
import socket
import subprocess
import sys
import time

address, port, command = sys.argv[1:]
resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))
HEAD = b"PUT /stalled HTTP/1.1\r\nHost: a\r\nContent-Length: 9999999999\r\n\r\n"
ZEROS = bytes(1 << 16)
selector = selectors.DefaultSelector()
for _ in range(1000):
    upload = socket.create_connection((address, int(port)), timeout=60)
    upload.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 100_000)
    upload.sendall(HEAD)
    upload.setblocking(False)
    selector.register(upload, selectors.EVENT_WRITE, upload)
deadline = time.monotonic() + 60
while time.monotonic() < deadline and (ready := selector.select(10)):
    for key, _ in ready:
        try:
            key.data.send(ZEROS)
        except BlockingIOError:
            pass
        except ConnectionError:
            selector.unregister(key.data)
print(len(selector.get_map()), "uploads are still open", flush=True)
subprocess.run(["sh", "-ec", command], check=True)
