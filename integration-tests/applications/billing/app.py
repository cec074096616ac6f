"""A site, its migration, a worker and a job. The last two record each version that they run."""

import os
import sys
import time
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2

ROLE = sys.argv[1]
VERSION = os.environ["VERSION"]


def execute(statement: str, *values: str) -> None:
    with closing(psycopg2.connect(host="db", user="postgres", connect_timeout=15)) as connection:
        connection.autocommit = True
        connection.cursor().execute(statement, values)


class Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if VERSION == "silence":
            time.sleep(3600)
        body = f"{VERSION}\n".encode()
        self.send_response(int(VERSION) if VERSION.isdigit() else 200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if ROLE == "migrate":
    execute("CREATE TABLE IF NOT EXISTS runs (role text, version text)")
    if VERSION == "migration":
        execute("ALTER TABLE missing ADD price int")
elif ROLE == "web":
    execute("SELECT count(*) FROM runs")
    if VERSION == "crash":
        sys.exit("this version crashes")
    ThreadingHTTPServer(("", 81 if VERSION == "port" else 80), Page).serve_forever()
else:
    execute("INSERT INTO runs VALUES (%s, %s)", ROLE, VERSION)
    if ROLE == "worker":
        time.sleep(86400)
