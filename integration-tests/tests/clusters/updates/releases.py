"""A server that answers with the status and the version of its environment, and a client that counts a version."""

import http.server
import os
import sys
import urllib.request


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        body = os.environ["VERSION"].encode()
        self.send_response(int(os.environ["STATUS"]))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        pass


def version() -> str:
    with urllib.request.urlopen("http://web:8080/", timeout=10) as response:
        body: bytes = response.read()
    return body.decode()


if sys.argv[1] == "serve":
    http.server.ThreadingHTTPServer(("", 8080), Handler).serve_forever()
else:
    print(sum(version() == sys.argv[2] for _ in range(int(sys.argv[3]))))
