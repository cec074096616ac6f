"""Stores a row for each request /CLIENT/NUMBER."""

import os
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg2


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        """A health page that asks the database."""
        try:
            psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=2).close()
            self.send_response_only(200)
        except psycopg2.Error:
            self.send_response_only(503)
        self.end_headers()

    def do_POST(self):
        try:
            with closing(psycopg2.connect(os.environ["DATABASE_URL"], connect_timeout=2)) as connection:
                connection.autocommit = True
                connection.cursor().execute("INSERT INTO rows VALUES (%s, %s)", self.path.split("/")[1:])
            self.send_response(204)
        except psycopg2.Error as error:
            self.log_error("%s", error)
            self.send_response(500)
        self.end_headers()


ThreadingHTTPServer(("", 8000), Handler).serve_forever()
