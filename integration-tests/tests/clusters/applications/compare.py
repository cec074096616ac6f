#!/var/cache/swarmlet-tests/routes/bin/python
"""compare.py PATH_OF_SWARMLET [CASE...]

Runs the same clients against the same servers on loopback, through the stand-alone balancer and through nginx.
Every case must pass through swarmlet, even if it fails through nginx. CASE is the start of a name in the table.
Needs `integration-tests/install-prerequisites long`.
"""

import json
import os
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import grpc

HERE = Path(__file__).resolve().parent
POSTS = 1600
CURL = ["curl", "--silent", "--show-error"]
# Without the variables that would send clients to a proxy.
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")} | {
    "PATH": os.environ["PATH"] + ":/usr/sbin",
    "NODE_PATH": "/var/cache/swarmlet-tests/node/node_modules",
    "PYTHONPATH": str(HERE),
    "PYTHONDONTWRITEBYTECODE": "1",
}

NODE = "node {here}/server.js 127.0.0.1 {port}"
GRPC = "{python} {here}/grpc_server.py 127.0.0.1:{port}"
UWSGI = "uwsgi_python3 --master --processes 2 --disable-logging --module wsgi"
GUNICORN = "gunicorn --workers 2 --bind 127.0.0.1:{port} wsgi"
HTTP_SERVERS = {
    "uwsgi-http": UWSGI + " --plugin corerouter,http --http 127.0.0.1:{port}",
    "uwsgi-http-socket": UWSGI + " --http-socket 127.0.0.1:{port}",
    "gunicorn-sync": GUNICORN,
    "gunicorn-gthread": GUNICORN + " --threads 4",
    "node": NODE,
}

# Whether a case has passed, and what the client saw.
Verdict = tuple[bool, str]


@dataclass
class Site:
    address: str
    directory: Path
    proxy_pid: int
    server_pid: int


@dataclass
class Case:
    server: str
    client: Callable[[Site], Verdict]
    http2: bool = False
    sticky: bool = False


def run(*words: str | Path, stdin: str = "") -> str:
    done = subprocess.run(words, input=stdin, env=ENVIRONMENT, capture_output=True, text=True, timeout=120)
    if done.returncode:
        raise RuntimeError(done.stderr.strip()[-300:])
    return done.stdout.strip()


def sessions(site: Site) -> Verdict:
    report = json.loads(run("node", HERE / "clients.js", f"http://{site.address}", "50", stdin="\n"))
    servers, failures = report["servers"], report["failures"]
    return (len(servers), failures) == (50, 0), f"{len(servers)} of 50 on {len(set(servers))} of 3 servers, {failures} failures"


def posts(site: Site, clients: int, gets_per_post: int) -> Verdict:
    """Uses curl, because a slower client gives the proxy the time to notice that the server has closed."""
    get = f'url = "http://{site.address}/"\noutput = "/dev/null"\nwrite-out = "%{{http_code}} "\n'

    def send(first: int) -> str:
        requests = []
        for number in range(first, POSTS, clients):
            requests += [get] * gets_per_post + [f"{get}data = {number}\n"]
        return run(*CURL, "--config", "-", stdin="next\n".join(requests))

    with ThreadPoolExecutor(clients) as pool:
        statuses = " ".join(pool.map(send, range(clients))).split()
    failed = POSTS * (1 + gets_per_post) - statuses.count("200")
    seen = Counter((site.directory / "seen").read_text().splitlines())
    lost = sum(str(number) not in seen for number in range(POSTS))
    twice = seen.total() - (POSTS - lost)
    return failed == lost == twice == 0, f"{failed} failed, {lost} lost, {twice} twice"


def reuse(site: Site) -> Verdict:
    hundred = partial(run, *CURL, "--fail", "--fail-early", "--data", "x", f"http://{site.address}/?[1-100]")
    end = time.monotonic() + 3
    while time.monotonic() < end:
        hundred()
    reused = hundred().count("reused")
    return reused >= 90, f"{reused} of 100 POSTs reuse a connection"


def stalled_uploads(site: Site) -> Verdict:
    said = run("node", HERE / "uploads.js", f"http://{site.address}")
    return said == "GET 200, POST 200", said


def no_content(site: Site) -> Verdict:
    status = run(*CURL, "--http2-prior-knowledge", "--write-out", "%{http_code}", f"http://{site.address}/204")
    return status == "204", status


def channel_to(site: Site) -> grpc.Channel:
    """Not `grpc.aio`, which can hang when it closes a channel with many streams."""
    return grpc.insecure_channel(site.address, [("grpc.enable_http_proxy", 0)])


def resident_mib(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * resource.getpagesize() // 2**20


def many_streams(site: Site) -> Verdict:
    before = resident_mib(site.proxy_pid)
    with ThreadPoolExecutor(4) as pool, channel_to(site) as channel:
        streams = [channel.unary_stream("/test/Watch")(b"x", timeout=60) for _ in range(1000)]
        read, _ = wait([pool.submit(next, stream) for stream in streams], timeout=20)
        started = sum(not first.exception() and first.result() == b"x" for first in read)
        code = channel.unary_unary("/test/Echo").future(b"x", timeout=5).code().name
        passed = started == 1000 and code == "OK" and not any(stream.done() for stream in streams)
        return passed, f"{started} streams, call {code}, RSS {before} to {resident_mib(site.proxy_pid)} MiB"


def killed_server(site: Site) -> Verdict:
    with channel_to(site) as channel:
        streams = [channel.unary_stream("/test/Watch")(b"x", timeout=20) for _ in range(10)]
        for stream in streams:
            next(stream)
        os.kill(site.server_pid, signal.SIGKILL)
        codes = {stream.code().name for stream in streams}
        return codes == {"UNAVAILABLE"}, ", ".join(sorted(codes))


CASES = {
    "socket.io": Case(NODE, sessions, sticky=True),
    **{
        f"{name}/{load}": Case(server, partial(posts, clients=clients, gets_per_post=gets))
        for name, server in HTTP_SERVERS.items()
        for load, clients, gets in [("posts", 1, 0), ("mixed", 1, 1), ("parallel", 8, 1)]
    },
    "node/reuse": Case(NODE, reuse),
    "http2/stalled-uploads": Case(NODE, stalled_uploads, http2=True),
    "http2/204-with-length": Case(NODE, no_content, http2=True),
    "grpc/streams": Case(GRPC, many_streams, http2=True),
    "grpc/killed-server": Case(GRPC, killed_server, http2=True),
}


def swarmlet_config(case: Case, port: int, servers: list[int]) -> str:
    endpoints = ", ".join(f'{{ address = "127.0.0.1:{server}" }}' for server in servers)
    route = "cookie = true" if case.sticky else 'path = "/"'
    return f'ingress = ["127.0.0.1"]\n[[listeners]]\nport = {port}\nroute = {{ {route} }}\nendpoints = [{endpoints}]\n'


def nginx_config(case: Case, port: int, servers: list[int]) -> str:
    """The defaults, with higher limits and with the settings that a case cannot pass without."""
    upstream = "".join(f"server 127.0.0.1:{server};" for server in servers)
    location = "grpc_pass grpc://servers;" if case.server == GRPC else "proxy_pass http://servers;"
    if case.sticky:
        upstream += "ip_hash;"
        location += "proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection $http_connection;"
    if case.client is reuse:
        upstream += "keepalive 8;"
        location += 'proxy_http_version 1.1; proxy_set_header Connection "";'
    temporary = "".join(f"{kind}_temp_path {kind};" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    return f"""daemon off; master_process off; pid pid; error_log stderr; events {{ worker_connections 4096; }}
        http {{
            access_log off; {temporary}
            client_max_body_size 0; http2_max_concurrent_streams 2000; keepalive_requests 10000;
            upstream servers {{ {upstream} }}
            server {{ listen 127.0.0.1:{port} {"http2" if case.http2 else ""}; location / {{ {location} }} }}
        }}"""


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


def kill_group(pid: int) -> None:
    with suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)


def start(stack: ExitStack, directory: Path, words: list[str], port: int) -> int:
    """Returns the process ID once the port is open."""
    log = directory / f"{port}.log"
    with log.open("w") as file:
        process = subprocess.Popen(
            words, cwd=directory, env=ENVIRONMENT, stdin=subprocess.DEVNULL, stdout=file, stderr=file, start_new_session=True
        )
    stack.enter_context(process)
    stack.callback(kill_group, process.pid)
    end = time.monotonic() + 20
    while process.poll() is None and time.monotonic() < end:
        with suppress(ConnectionError), socket.create_connection(("127.0.0.1", port)):
            return process.pid
        time.sleep(0.02)
    raise RuntimeError(f"{words[0]} does not listen: {log.read_text()[-300:]}")


def play(case: Case, proxy: list[str], config: Callable[[Case, int, list[int]], str]) -> Verdict:
    """Each case has a new proxy, which knows nothing about its servers yet."""
    try:
        with tempfile.TemporaryDirectory() as name, ExitStack() as stack:
            directory, servers = Path(name), []
            for _ in range(3 if case.sticky else 1):
                port = free_port()
                words = [word.format(here=HERE, python=sys.executable, port=port) for word in case.server.split()]
                server_pid = start(stack, directory, words, port)
                servers.append(port)
            port = free_port()
            (directory / "config").write_text(config(case, port, servers))
            proxy_pid = start(stack, directory, [*proxy, "config"], port)
            return case.client(Site(f"127.0.0.1:{port}", directory, proxy_pid, server_pid))
    except (OSError, RuntimeError, subprocess.TimeoutExpired, grpc.RpcError) as error:
        return False, " ".join(str(error).split())


def main() -> None:
    names = [name for name in CASES if name.startswith(tuple(sys.argv[2:]) or "")]
    if len(sys.argv) < 2 or not names:
        sys.exit(f"{__doc__}Cases: {', '.join(CASES)}")
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    # Also ends the servers, which are in other process groups.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    failed = []
    print(f"{'case':27} {'swarmlet':52} nginx")
    for name in names:
        swarmlet = play(CASES[name], [os.path.abspath(sys.argv[1]), "lb", "--config"], swarmlet_config)
        nginx = play(CASES[name], ["nginx", "-p", ".", "-c"], nginx_config)
        left, right = (f"{'ok' if passed else 'FAILED'}: {seen}" for passed, seen in [swarmlet, nginx])
        print(f"{name:27} {left:52} {right}", flush=True)
        if not swarmlet[0]:
            failed.append(name)
    if failed:
        sys.exit(f"failed through swarmlet: {', '.join(failed)}")


if __name__ == "__main__":
    main()
