"""A server that holds BALLAST mebibytes, logs each request, and fails those for /checkout if BROKEN is set."""

import http.server
import os
import random
import time

BALLAST = b"x" * (int(os.environ.get("BALLAST", "0")) << 20)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(random.expovariate(120))
        status = 500 if self.path == "/checkout" and "BROKEN" in os.environ else 200
        self.send_response_only(status)
        self.send_header("Content-Length", "0")
        self.end_headers()
        print("GET", self.path, status, flush=True)


print("started <img src=x onerror=alert(1)>", flush=True)
http.server.ThreadingHTTPServer((os.environ.get("BIND", ""), 8080), Handler).serve_forever()
