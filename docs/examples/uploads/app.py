"""Stores files with PUT, serves them with GET, and removes them with DELETE. It has no login."""

import uuid
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

MEDIA = Path("/media")


class Uploads(SimpleHTTPRequestHandler):
    def do_PUT(self) -> None:
        path = Path(self.translate_path(self.path))
        path.parent.mkdir(parents=True, exist_ok=True)
        # After a rename, readers and backups see either the whole old file or the whole new one.
        temporary = MEDIA / f".upload-{uuid.uuid4()}"
        temporary.write_bytes(self.rfile.read(int(self.headers["Content-Length"])))
        if temporary.stat().st_size == int(self.headers["Content-Length"]):
            temporary.replace(path)
            self.confirm()
        else:
            temporary.unlink()

    def do_DELETE(self) -> None:
        Path(self.translate_path(self.path)).unlink(missing_ok=True)
        self.confirm()

    def confirm(self) -> None:
        self.send_response(204)
        self.end_headers()


ThreadingHTTPServer(("", 8000), partial(Uploads, directory=str(MEDIA))).serve_forever()
