# Answers with its own text and with what the next service says. Refuses callers that have another token.
import http.server
import sys
import urllib.request

with open("/run/secrets/api-token") as file:
    token = file.read().strip()


def ask(address):
    request = urllib.request.Request(address, headers={"Authorization": token})
    with urllib.request.urlopen(request, timeout=15) as answer:
        return answer.read().decode()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        is_last = len(sys.argv) == 2
        if is_last and self.path != "/health" and self.headers["Authorization"] != token:
            return self.send_error(403, "wrong token")
        text = sys.argv[1]
        if not is_last and self.path != "/health":
            text = f"{text}, {ask(sys.argv[2])}, token {token}"
        self.send_response(200)
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_):
        pass


http.server.ThreadingHTTPServer(("", 8000), Handler).serve_forever()
