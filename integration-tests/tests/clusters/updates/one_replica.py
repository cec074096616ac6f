"""A server that starts slowly, and a client with slow requests and an idle connection."""

import http.client
import http.server
import socket
import sys
import time
from concurrent.futures import Future, ThreadPoolExecutor


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if self.path == "/slow":
            time.sleep(4)
        body = socket.gethostname().encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        print(format % args)


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128


def get(connection: http.client.HTTPConnection, path: str) -> bytes:
    connection.request("GET", path)
    return connection.getresponse().read()


def slow() -> bytes:
    connection = http.client.HTTPConnection("api", 8080, timeout=40)
    name = get(connection, "/slow")
    connection.close()
    return name


def ask() -> None:
    """Asks until another task answers. A failed request ends the program with an error."""
    pooled = http.client.HTTPConnection("api", 8080, timeout=40)
    first = get(pooled, "/")
    requests: list[Future[bytes]] = []
    with ThreadPoolExecutor(100) as threads:
        for _ in range(100):
            requests.append(threads.submit(slow))
            time.sleep(0.5)
            if any(one.done() and one.result() != first for one in requests):
                break
    print(len({one.result() for one in requests}), "tasks have answered")


if sys.argv[1] == "serve":
    time.sleep(2)
    Server(("", 8080), Handler).serve_forever()
else:
    ask()
