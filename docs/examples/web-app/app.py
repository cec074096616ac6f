"""Takes orders over HTTP, and ships them in the background: app.py migrate|web|worker|cleanup"""

import os
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2  # type: ignore


def query(statement: str, *values: str) -> list[tuple[str, ...]]:
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as db, db, db.cursor() as cursor:
        cursor.execute(statement, values)
        return list(cursor) if cursor.description else []


class Orders(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/health":
            self.respond("ok\n")
        else:
            self.respond("".join(f"{item}: {state}\n" for item, state in query("SELECT item, state FROM orders")))

    def do_POST(self) -> None:
        item = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        query("INSERT INTO orders (item) VALUES (%s)", item)
        self.respond("ordered\n")

    def respond(self, text: str) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(text.encode())


match sys.argv[1]:
    case "migrate":
        query("CREATE TABLE IF NOT EXISTS orders (item text, state text DEFAULT 'new', at timestamp DEFAULT now())")
    case "web":
        ThreadingHTTPServer(("", 8000), Orders).serve_forever()
    case "worker":
        while True:
            for (item,) in query("UPDATE orders SET state = 'shipped' WHERE state = 'new' RETURNING item"):
                print("shipped", item)
            time.sleep(1)
    case "cleanup":
        deleted = query("DELETE FROM orders WHERE at < now() - interval '30 days' RETURNING item")
        print("deleted", len(deleted), "old orders")
