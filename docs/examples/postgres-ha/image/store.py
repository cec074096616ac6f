"""Starts a member of etcd. With an empty volume, it first replaces its predecessor in the running cluster."""

import os
import shutil
import subprocess
import time
from pathlib import Path
from urllib.parse import urlsplit

from members import MEMBERS, NAME, OTHERS, etcdctl, get, may_create_cluster, refuse_other_version, serve

DATA = Path("/data/etcd")
# etcd cannot go back once all members have run a later version. The images with etcd 3.4 did not write this file.
VERSION = DATA.with_name("etcd-version")
URL = f"http://{NAME}:2380"


def join(peer: str) -> list[str]:
    """Takes the next step, so that an interrupted join continues. Returns etcd's flags once it can start."""
    # `etcdctl member list` needs a quorum, which the second member is about to complete.
    status, listed = get(peer, 2380, "/members")
    if status != 200:
        return []
    members = {urlsplit(member["peerURLs"][0]).hostname: member for member in listed}
    started = {name for name, member in members.items() if member.get("clientURLs")}
    if NAME in started:
        # A member that has forgotten its votes must not return under its old ID.
        etcdctl(peer, "member", "remove", f"{members[NAME]['id']:x}")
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
    # Patroni writes every second. These two limit the history on disk and in memory.
    "--auto-compaction-retention=10m",
    "--snapshot-count=10000",
    "--log-level=error",
]
own = "etcd " + ".".join(subprocess.check_output(["etcd", "--version"], text=True).split()[2].split(".")[:2])
if (DATA / "member/wal").exists():
    refuse_other_version(VERSION.read_text() if VERSION.exists() else "etcd 3.4", own)
else:
    VERSION.write_text(own)
    subprocess.run(["sync", VERSION, VERSION.parent], check=True)
    command += first_start()
os.execvp("etcd", command)
