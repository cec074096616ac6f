"""Runs Patroni, reports the member's health, leaves a full disk, and replaces data that cannot catch up."""

import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

import yaml  # type: ignore[import-untyped]
from members import MEMBERS, NAME, OTHERS, PORT, etcdctl, get, may_create_cluster, refuse_other_version, serve
from patroni.postgresql.config import ConfigHandler  # type: ignore[import-not-found]

CONFIGURATION = Path(os.environ["PATRONICTL_CONFIG_FILE"])
ADMIN_PASSWORD = os.environ["PATRONI_SUPERUSER_PASSWORD"]
DATA = Path(os.environ["PGDATA"])
# Data that is not complete yet, and data that is kept until its replacement streams.
NEW, PREVIOUS = DATA.with_name("new"), DATA.with_name("previous")
HEALTHY = Path("/run/postgresql/healthy")
PATRONI_PORT = 8008
# Much longer than a standby needs to follow a new primary.
STUCK_AFTER_SECONDS = 60
# A primary hands over below two WAL segments. Its successor needs much more, so that the role does not go back and forth.
FULL_BELOW_BYTES, SPACE_FROM_BYTES = 32 << 20, 256 << 20
STOP_ON_FULL_DISK_SECONDS = 10


def is_empty() -> bool:
    return not DATA.exists() and not PREVIOUS.exists()


def accepts_writes(status: int, details: dict[str, object]) -> bool:
    return status == 200 and details.get("role") in ("master", "primary")


def is_primary() -> bool | None:
    status, details = get("127.0.0.1", PATRONI_PORT, "/primary")
    return accepts_writes(status, details) if status else None


def has_space() -> bool:
    return shutil.disk_usage(DATA.parent).free >= SPACE_FROM_BYTES


def check_settings() -> None:
    """Patroni takes some settings only from etcd, and would silently ignore them here."""
    parameters = yaml.safe_load(CONFIGURATION.read_text())["postgresql"]["parameters"]
    for name in sorted(parameters.keys() & ConfigHandler.CMDLINE_OPTIONS.keys()):
        sys.exit(
            f"Patroni ignores {name} in patroni.yaml: move it to `initial_settings`; for an existing database, also run "
            f"`swarmlet exec db patronictl edit-config --force --pg {name}={parameters[name]}`"
        )


def check_version() -> None:
    own = subprocess.check_output(["postgres", "--version"], text=True).split()[2].split(".")[0]
    for directory in DATA, PREVIOUS:
        with suppress(FileNotFoundError):
            refuse_other_version(f"PostgreSQL {(directory / 'PG_VERSION').read_text().strip()}", f"PostgreSQL {own}")


def leave_full_disk(candidates: set[str]) -> None:
    """Only a synchronous standby has every commit."""
    if shutil.disk_usage(DATA.parent).free < FULL_BELOW_BYTES:
        for candidate in candidates:
            if get(candidate, PORT, "/space")[0] == 200:
                print(f"the disk is full: handing over to {candidate}")
                command = ["patronictl", "switchover", "--force", "--leader", NAME, "--candidate", candidate]
                subprocess.run(["timeout", str(STOP_ON_FULL_DISK_SECONDS), *command], stdout=subprocess.DEVNULL)


def abort_slow_stop() -> None:
    """A clean stop can hang on a full disk, and Patroni would wait twice for `primary_stop_timeout`."""
    status = DATA / "postmaster.pid"
    with suppress(OSError):
        is_stopping = status.read_text().split()[-1:] == ["stopping"]
        if is_stopping and time.time() - status.stat().st_mtime > STOP_ON_FULL_DISK_SECONDS and not has_space():
            print("the disk is full, and PostgreSQL does not stop: aborting it")
            subprocess.run(["pg_ctl", "stop", "--mode=immediate", "--timeout=10", "--silent"])


def create_database() -> None:
    print("all members are empty: creating the database")
    shutil.rmtree(NEW, ignore_errors=True)
    subprocess.run(["initdb", "--data-checksums", "--auth=reject", "--no-instructions", NEW], check=True)
    passwords = ADMIN_PASSWORD, Path("/run/secrets/db_password").read_text().rstrip("\r\n")
    admin, app = (password.replace("'", "''") for password in passwords)
    statements = f"""SET log_min_error_statement = panic
        ALTER ROLE postgres PASSWORD '{admin}'
        CREATE ROLE replicator LOGIN REPLICATION PASSWORD '{admin}'
        CREATE ROLE app LOGIN PASSWORD '{app}'
        CREATE DATABASE app OWNER app\n"""
    command = ["postgres", "--single", "-D", str(NEW), "-c", "exit_on_error=on", "postgres"]
    subprocess.run(command, input=statements, text=True, stdout=subprocess.DEVNULL, check=True)
    # Patroni fills an empty etcd from this file.
    settings = yaml.safe_load(CONFIGURATION.read_text())["initial_settings"]
    (NEW / "patroni.dynamic.json").write_text(json.dumps(settings))
    subprocess.run(["sync", NEW / "patroni.dynamic.json", NEW], check=True)
    NEW.rename(DATA)
    subprocess.run(["sync", DATA.parent], check=True)


def wait_for_database() -> None:
    print("this member is empty: waiting for a member with data, or for etcd and two other empty members")
    while not any(get(other, PORT, "/empty")[0] == 503 for other in OTHERS):
        # etcd may remember a database whose volumes were deleted. All of its members must answer, because Patroni
        # keeps its first list of them for minutes.
        if may_create_cluster() and all(etcdctl(f"etcd{slot}", "del", "--prefix", "/service/db/") for slot in "321"):
            return create_database()
        time.sleep(1)


def processes() -> dict[int, str]:
    found = {}
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            found[int(path.parent.name)] = path.read_text(errors="replace").replace("\0", " ").strip()
    return found


class Progress:
    """Observes a standby that does not stream although a primary runs."""

    def __init__(self) -> None:
        self.positions: set[str] = set()
        self.advanced_at = time.monotonic()

    def is_stuck(self, primary: str) -> bool:
        positions = {str(get("127.0.0.1", PATRONI_PORT, "/patroni")[1].get("xlog"))}
        is_busy = False
        for pid, command in processes().items():
            if command.startswith(("pg_basebackup --dbname", "/opt/postgresql/pg_rewind -D")):
                is_busy = True
                if f"host={primary} " not in command:
                    # It could wait for ever for a former primary.
                    with suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGTERM)
            elif command.startswith("postgres --single"):
                is_busy = True
            elif "startup recovering" in command:
                # Until the server accepts queries, only this title shows its position.
                positions.add(command)
        if is_busy or not positions <= self.positions:
            self.positions |= positions
            self.advanced_at = time.monotonic()
        return time.monotonic() - self.advanced_at > STUCK_AFTER_SECONDS


def can_copy(primary: str) -> bool:
    """A new copy does not help against a wrong password or a broken network."""
    command = ["psql", f"host={primary} user=replicator replication=true connect_timeout=5", "-c", "IDENTIFY_SYSTEM"]
    environment = os.environ | {"PGPASSWORD": ADMIN_PASSWORD}
    return subprocess.run(["timeout", "10", *command], env=environment, stdout=subprocess.DEVNULL).returncode == 0


def watch_until_stuck(patroni: subprocess.Popen[bytes]) -> None:
    progress = Progress()
    while patroni.poll() is None:
        time.sleep(1)
        answers = {member: get(member, PATRONI_PORT, "/primary") for member in MEMBERS}
        primary = next((member for member, answer in answers.items() if accepts_writes(*answer)), None)
        synchronous = {member for member, (_, details) in answers.items() if details.get("sync_standby")}
        details = answers[primary][1] if primary else {}
        streaming = {row["application_name"] for row in details.get("replication", []) if row["state"] == "streaming"}
        # The primary lists a lost member for some seconds, and its successor has the same name.
        is_running = answers[NAME][1].get("state") == "running"

        if is_running and synchronous & streaming and NAME in (primary, *streaming):
            with suppress(OSError):
                HEALTHY.touch()
            shutil.rmtree(PREVIOUS, ignore_errors=True)
        else:
            HEALTHY.unlink(missing_ok=True)

        if primary == NAME and not details.get("pause"):
            leave_full_disk(synchronous & streaming)
        abort_slow_stop()
        if not primary or details.get("pause") or NAME in (primary, *synchronous, *streaming):
            progress = Progress()
        elif progress.is_stuck(primary) and DATA.exists() and has_space() and can_copy(primary):
            return
    sys.exit(f"Patroni has exited with {patroni.returncode}")


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    check_settings()
    check_version()
    # With this lock, no other container runs a server here, so the files below are left over from a crash.
    fcntl.flock(os.open(DATA.parent, os.O_RDONLY), fcntl.LOCK_EX)
    for path in DATA / "postmaster.pid", HEALTHY, HEALTHY.with_name(".s.PGSQL.5432.lock"):
        path.unlink(missing_ok=True)
    serve({"/empty": is_empty, "/primary": is_primary, "/space": has_space})
    if is_empty():
        wait_for_database()
    while True:
        with subprocess.Popen(["start-patroni", CONFIGURATION]) as patroni:
            try:
                watch_until_stuck(patroni)
            finally:
                HEALTHY.unlink(missing_ok=True)
                patroni.terminate()
        if DATA.exists():
            print(f"this member cannot catch up: moving its data to {PREVIOUS}")
            shutil.rmtree(PREVIOUS, ignore_errors=True)
            DATA.rename(PREVIOUS)


main()
