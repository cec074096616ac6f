# Gives each order to a worker, and reads the result from the database.
import http.server
import os
import signal
import sys
import uuid

import database
import redis

# The first process of a container ignores signals that it does not handle.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
queue = redis.Redis("queue")


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        ticket = uuid.uuid4().hex
        queue.rpush("new", ticket)
        if queue.blpop(f"done:{ticket}", timeout=15) is None:
            return self.send_error(504, "no worker took the order")
        with database.connect() as connection:
            cursor = connection.cursor()
            cursor.execute("SELECT id, worker FROM orders WHERE ticket = %s", [ticket])
            (order, worker) = cursor.fetchone()
        answer = f"release {os.environ['RELEASE']}\norder {order} by {worker}\n".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(answer)))
        self.end_headers()
        self.wfile.write(answer)

    def log_message(self, *_):
        pass


http.server.ThreadingHTTPServer(("", 8000), Handler).serve_forever()
