"""The application for uWSGI and gunicorn. It appends the body of each POST to the file `seen`."""

from collections.abc import Callable
from typing import Any


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    if environ["REQUEST_METHOD"] == "POST":
        body = environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))
        with open("seen", "ab") as seen:
            seen.write(body + b"\n")
    start_response("200 OK", [("Content-Length", "3")])
    return [b"ok\n"]
