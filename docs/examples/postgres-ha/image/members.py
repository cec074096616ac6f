"""How the three members of a service ask each other."""

import json
import socket
import subprocess
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any

NAME = socket.gethostname()
MEMBERS = [NAME[:-1] + slot for slot in "123"]
OTHERS = [member for member in MEMBERS if member != NAME]
PORT = 8009


def get(host: str, port: int, path: str) -> tuple[int, Any]:
    """Returns the status and the JSON body. The status is 0 without an answer."""
    connection = HTTPConnection(host, port, timeout=3)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, json.loads(response.read() or "{}")
    except (OSError, HTTPException, ValueError):
        return 0, {}
    finally:
        connection.close()


def serve(checks: dict[str, Callable[[], bool | None]]) -> None:
    """Answers each path with 200 or 503, in the background. A check that returns None gives no answer."""

    class Request(BaseHTTPRequestHandler):
        timeout = 5

        def do_GET(self) -> None:
            passes = self.path in checks and checks[self.path]()
            if passes is not None:
                with suppress(ConnectionError):
                    self.send_response_only(200 if passes else 503)
                    self.end_headers()

    ThreadingTCPServer.allow_reuse_address = ThreadingTCPServer.daemon_threads = True
    threading.Thread(target=ThreadingTCPServer(("", PORT), Request).serve_forever, daemon=True).start()


def may_create_cluster() -> bool:
    """Only the first member may, and only if both others report that they are empty. A silent one may have data."""
    return NAME == MEMBERS[0] and all(get(other, PORT, "/empty")[0] == 200 for other in OTHERS)


def refuse_other_version(stored: str, own: str) -> None:
    """Exits before a file changes. The deployment then fails, and can be rolled back."""
    if stored != own:
        sys.exit(
            f"this volume is for {stored}, but the image has {own}: keep the earlier image, or move the database into "
            "new volumes as docs/guides/postgres-ha.md#upgrade-postgresql says"
        )


def etcdctl(host: str, *arguments: str) -> str | None:
    """Returns the output, or None after a failure."""
    command = ["etcdctl", "--endpoints", f"{host}:2379", "--command-timeout", "2s", *arguments]
    result = subprocess.run(command, capture_output=True, text=True)
    return result.stdout if result.returncode == 0 else None
