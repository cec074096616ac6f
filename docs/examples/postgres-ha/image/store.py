"""Starts a member of etcd. With an empty volume, it first replaces its predecessor in the running cluster."""

import json
import os
import shutil
import time
from pathlib import Path
from urllib.parse import urlsplit

from members import MEMBERS, NAME, OTHERS, etcdctl, get, may_create_cluster, serve

DATA = Path("/data/etcd")
URL = f"http://{NAME}:2380"


def join(peer: str) -> list[str]:
    """Takes the next step, so that an interrupted join continues. Returns etcd's flags once it can start."""
    listed = get(peer, 2379, "/version")[0] == 200 and etcdctl(peer, "member", "list", "--write-out", "json")
    if not listed:
        return []
    members = {urlsplit(member["peerURLs"][0]).hostname: member for member in json.loads(listed)["members"]}
    started = {name for name, member in members.items() if member.get("clientURLs")}
    if NAME in started:
        # A member that has forgotten its votes must not return under its old ID.
        etcdctl(peer, "member", "remove", f"{members[NAME]['ID']:x}")
    elif NAME in members:
        cluster = ",".join(f"{name}=http://{name}:2380" for name in members)
        return ["--initial-cluster-state=existing", f"--initial-cluster={cluster}"]
    elif all(member in started for member in MEMBERS if member < NAME):
        etcdctl(peer, "member", "add", NAME, "--peer-urls", URL)
    return []


def first_start() -> list[str]:
    print("this member is empty: waiting for a quorum of etcd, or for two other empty members")
    shutil.rmtree(DATA, ignore_errors=True)
    serve({"/empty": lambda: True})
    while not may_create_cluster():
        for peer in OTHERS:
            if flags := join(peer):
                return flags
        time.sleep(1)
    return [f"--initial-cluster={NAME}={URL}", f"--initial-cluster-token={os.urandom(8).hex()}"]


command = [
    "etcd",
    f"--name={NAME}",
    f"--data-dir={DATA}",
    "--listen-peer-urls=http://0.0.0.0:2380",
    "--listen-client-urls=http://0.0.0.0:2379",
    f"--initial-advertise-peer-urls={URL}",
    f"--advertise-client-urls=http://{NAME}:2379",
    # For /v2/stats/leader.
    "--enable-v2",
    # A member that was cut off causes no election when it returns.
    "--pre-vote",
    # Patroni writes every second. These two limit the history on disk and in memory.
    "--auto-compaction-retention=10m",
    "--snapshot-count=10000",
    "--logger=zap",
    "--log-level=error",
]
if not (DATA / "member/wal").exists():
    command += first_start()
if os.uname().machine == "aarch64":
    os.environ["ETCD_UNSUPPORTED_ARCH"] = "arm64"
os.execvp("etcd", command)
