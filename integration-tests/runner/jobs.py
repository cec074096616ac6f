"""Processes of tests and builds: which run at the same time, and what their output means."""

import json
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from record import FAILED, LATE, PASSED, SKIPPED
from suites import Load

# On two processors, three small clusters leave about a tenth of the time idle. More would miss their time limits.
CAPACITY = 7
WEIGHTS = {Load.NORMAL: 2, Load.BUSY: 3, Load.ALONE: CAPACITY}
AT_ONCE = {Load.BACKGROUND: 1, Load.WAITING: 2}

# Long jobs start first, so that none is left to run alone at the end.
ORDER = (Load.BACKGROUND, Load.WAITING, Load.BUSY, Load.NORMAL, Load.ALONE)

# The exit code of a test that needs a greater load: see `src/admission.rs`.
START_AGAIN = 75

# Linux shares processor time between sessions first, so a background job needs a session with a low priority as well.
IN_BACKGROUND = ["sh", "-c", '{ echo 19 >/proc/self/autogroup; } 2>/dev/null; exec chrt --idle 0 "$@"', "sh"]


@dataclass(frozen=True)
class Outcome:
    status: str
    seconds: float
    reason: str = ""
    output: str = ""


@dataclass
class Job:
    command: list[str]
    directory: Path
    environment: dict[str, str]
    load: Load
    # Standard output and standard error, in files with these suffixes. A pipe would stay open in a daemon.
    log: Path
    # Gets the exit code, and may add jobs.
    on_end: Callable[["Job", int], None]
    # Called while the job runs.
    on_tick: Callable[["Job"], None] = lambda _job: None
    started: float = 0.0
    process: "subprocess.Popen[bytes] | None" = field(default=None, repr=False)

    def start(self) -> None:
        is_background = self.load is Load.BACKGROUND
        # The job ends even if the runner is killed.
        command = ["setpriv", "--pdeathsig", "TERM", *(IN_BACKGROUND if is_background else []), *self.command]
        with open(f"{self.log}.out", "wb") as out, open(f"{self.log}.err", "wb") as err:
            self.process = subprocess.Popen(
                command,
                cwd=self.directory,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=err,
                start_new_session=is_background,
            )
        self.started = time.monotonic()

    def stop(self) -> None:
        assert self.process
        try:
            if self.load is Load.BACKGROUND:
                os.killpg(self.process.pid, signal.SIGTERM)
            else:
                self.process.terminate()
        except (PermissionError, ProcessLookupError):
            # It has ended, or belongs to root and has got the terminal's signal.
            pass

    def read(self, suffix: str) -> str:
        return Path(f"{self.log}.{suffix}").read_text(errors="replace")

    def seconds(self) -> float:
        return time.monotonic() - self.started


def fits(load: Load, running: list[Load]) -> bool:
    if load is not Load.BACKGROUND and Load.ALONE in running:
        return False
    if load is Load.ALONE:
        return all(other is Load.BACKGROUND for other in running)
    if load in AT_ONCE:
        return running.count(load) < AT_ONCE[load]
    return sum(WEIGHTS.get(other, 0) for other in [*running, load]) <= CAPACITY


def next_to_start(waiting: list[Load], running: list[Load]) -> int | None:
    """A load that does not fit keeps its turn, or small jobs would take the room of a busy one for ever."""
    for load in ORDER:
        if load in waiting:
            if fits(load, running):
                return waiting.index(load)
            if load is Load.BUSY and Load.BUSY not in running:
                return None
    return None


def run(waiting: list[Job]) -> None:
    """Runs the jobs, and those that they add. After an interruption, no result of a running job is recorded."""
    running: list[Job] = []
    try:
        while waiting or running:
            while (index := next_to_start([job.load for job in waiting], [job.load for job in running])) is not None:
                job = waiting.pop(index)
                job.start()
                running.append(job)
            time.sleep(0.1)
            for job in list(running):
                assert job.process
                code = job.process.poll()
                job.on_tick(job)
                if code is not None:
                    running.remove(job)
                    job.on_end(job, code)
    finally:
        for job in running:
            job.stop()


def needed_load(code: int, errors: str) -> Load | None:
    found = re.search(r"^NEEDS: (busy|alone)$", errors, re.MULTILINE)
    return Load(found[1]) if found and code == START_AGAIN else None


def missed_limits(output: str) -> str:
    return "; ".join(re.findall(r"LATE: (.*)", output))


def reason_of_failure(output: str) -> str:
    """Tests also print the errors that they expect. The cause is the first panic, or else the last error."""
    panics: list[str] = re.findall(r" panicked at .*\n(.*)", output)
    errors: list[str] = re.findall(r"^Error: (.*)", output, re.MULTILINE)
    return [*panics, *reversed(errors), "see its output"][0][:300]


def judge(has_passed: bool, seconds: float, output: str) -> Outcome:
    """A late test that also fails has failed."""
    if not has_passed:
        return Outcome(FAILED, seconds, reason_of_failure(output), output)
    late = missed_limits(output)
    return Outcome(LATE if late else PASSED, seconds, late, output)


def judge_process(code: int, seconds: float, out: str, err: str, is_test: bool) -> Outcome:
    """For a command, or for a test program with one test."""
    if code == 124:
        return Outcome(FAILED, seconds, "it did not end within its group's limit", err + out)
    if code == 0 and is_test and "test result: ok. 1 passed" not in out:
        return Outcome(SKIPPED, seconds, "the test program did not run it", err + out)
    return judge(code == 0, seconds, err + out)


def judge_event(line: str) -> tuple[str, Outcome] | None:
    """For a line of libtest's JSON output. A child process may have written in front of it."""
    start = line.find('{ "type": "test"')
    if start < 0:
        return None
    event = json.loads(line[start:])
    seconds, output = event.get("exec_time", 0.0), event.get("stdout", "")
    if event["event"] == "ignored":
        return event["name"], Outcome(SKIPPED, seconds, "it is ignored")
    if event["event"] in ("ok", "failed"):
        return event["name"], judge(event["event"] == "ok", seconds, output)
    return None
