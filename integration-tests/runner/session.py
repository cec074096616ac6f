"""One run of groups: turns their tests into jobs, and records the results."""

import hashlib
import itertools
import os
import re
import time
from collections import Counter
from dataclasses import dataclass, replace
from pathlib import Path

import jobs
from jobs import Job, Outcome
from record import FAILED, LATE, PASSED, Listed, Record, Result
from suites import ROOT, SCRIPTS, WAITING, Group, Load, Test
from workspace import Executable

# More late tests than this in one group are no coincidence.
MOST_LATE = 8

# The end of a failed test's output that is printed. Its log has the rest.
PRINTED_LINES = 150

# These variables change what a test does, so they are part of a result's key.
SETTINGS = re.compile("SEED|(SWARMLET|PROPTEST|MIXED|DISTURBED)_.*|SCENARIO|SUITES|UPDATE_GOLDEN")


@dataclass(frozen=True)
class Setup:
    """What the tests of a group run with."""

    group: Group
    environment: dict[str, str]
    # The digest of the sources, the version of the engine, and the like. A copied program has its digest in its path.
    facts: tuple[str, ...]
    debug: Path

    def listed(self, name: str) -> Listed:
        settings = sorted(item for item in self.environment.items() if SETTINGS.fullmatch(item[0]))
        return Listed(self.group.name, name, hashlib.sha256(repr((self.facts, settings)).encode()).hexdigest()[:16])


class Session:
    def __init__(self, record: Record, logs: Path, resumes: bool) -> None:
        self.record, self.logs, self.resumes = record, logs, resumes
        self.waiting: list[Job] = []
        self.listed: list[Listed] = []
        # Failures that belong to no test.
        self.errors: list[str] = []
        self.late: Counter[str] = Counter()
        self.numbers = itertools.count()
        self.started = time.monotonic()

    def add_command(self, setup: Setup) -> None:
        listed = setup.listed("command")
        self.listed.append(listed)
        if self.is_due(listed):
            self.queue_process(setup, listed, list(setup.group.command), ROOT, setup.group.load, "first")

    def add_tests(self, setup: Setup, program: Executable, tests: list[Test]) -> None:
        batch = []
        for test in tests:
            listed = setup.listed(f"{test.target} {test.name}")
            self.listed.append(listed)
            if not self.is_due(listed):
                continue
            if self.resumes and self.record.status(listed) == LATE:
                self.queue_test(setup, program, test.name, Load.ALONE, "repeat")
            elif setup.group.threads:
                batch.append(test.name)
            else:
                is_waiting = test.target == "clusters" and test.name.startswith(WAITING)
                self.queue_test(setup, program, test.name, Load.WAITING if is_waiting else setup.group.load, "first")
        if batch:
            self.queue_batch(setup, program, batch)

    def is_due(self, listed: Listed) -> bool:
        return not self.resumes or self.record.status(listed) != PASSED

    def say(self, text: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self.started), 60)
        print(f"[{minutes:3}:{seconds:02}] {text}", flush=True)

    def new_log(self, name: str) -> Path:
        return self.logs / f"{next(self.numbers):04}-{re.sub(r'[^A-Za-z0-9_]+', '-', name)[:150]}"

    def command(self, setup: Setup, load: Load, words: list[str]) -> list[str]:
        group = setup.group
        # A background job may get no processor time for an hour.
        limit = [] if load is Load.BACKGROUND else ["timeout", "--foreground", "--kill-after=30", f"{group.limit_minutes}m"]
        words = [word.replace("{debug}", str(setup.debug)) for word in (*group.wrapper, *words)]
        return [*([str(SCRIPTS / "as-root")] if group.needs_root else []), *limit, *words]

    def queue_test(self, setup: Setup, program: Executable, name: str, load: Load, run: str) -> None:
        words = [str(program.path), "--exact", name, "--include-ignored", "--nocapture"]
        self.queue_process(setup, setup.listed(f"{program.target} {name}"), words, program.directory, load, run)

    def queue_process(self, setup: Setup, listed: Listed, words: list[str], directory: Path, load: Load, run: str) -> None:
        def on_end(job: Job, code: int) -> None:
            out, err = job.read("out"), job.read("err")
            if needed := jobs.needed_load(code, err):
                for suffix in ("out", "err"):
                    os.remove(f"{job.log}.{suffix}")
                self.queue_process(setup, listed, words, directory, needed, run)
                return
            outcome = jobs.judge_process(code, job.seconds(), out, err, is_test=not setup.group.command)
            result = self.conclude(setup, listed, outcome, run, f"{job.log}.err")
            self.record.add([result])
            if result.status == PASSED:
                self.say(f"passed in {outcome.seconds:.0f} s: {listed.group} {listed.test}")
            if result.status == LATE:
                self.queue_process(setup, listed, words, directory, Load.ALONE, "repeat")

        granted = Load.NORMAL if load is Load.WAITING else load
        environment = {**setup.environment, "SWARMLET_TEST_RUN": run, "SWARMLET_TEST_LOAD": granted.value}
        self.waiting.append(Job(self.command(setup, load, words), directory, environment, load, self.new_log(listed.test), on_end))

    def queue_batch(self, setup: Setup, program: Executable, names: list[str]) -> None:
        group, missing, position, has_failure = setup.group, set(names), 0, False

        def record(job: Job, outcomes: list[tuple[str, Outcome]]) -> None:
            nonlocal has_failure
            results = []
            for name, outcome in outcomes:
                missing.discard(name)
                results.append(self.conclude(setup, setup.listed(f"{program.target} {name}"), outcome, "first", f"{job.log}.out"))
                has_failure |= outcome.status == FAILED
                if results[-1].status == LATE:
                    self.queue_test(setup, program, name, Load.ALONE, "repeat")
            if results:
                self.record.add(results)

        def on_tick(job: Job) -> None:
            nonlocal position
            with open(f"{job.log}.out", "rb") as file:
                file.seek(position)
                new = file.read()
            new = new[: new.rfind(b"\n") + 1]
            position += len(new)
            events = map(jobs.judge_event, new.decode(errors="replace").split("\n"))
            record(job, [event for event in events if event and event[0] in missing])

        def on_end(job: Job, code: int) -> None:
            errors = job.read("err")
            reason = f"its program ended with {code} before its result"
            record(job, [(name, Outcome(FAILED, 0.0, reason)) for name in sorted(missing)])
            if late := jobs.missed_limits(errors):
                # No test is known that a repeat could excuse.
                record(job, [(name, Outcome(FAILED, 0.0, f"a limit was missed outside of a test: {late}")) for name in names])
            elif code != 0 and not has_failure:
                record(job, [(name, Outcome(FAILED, 0.0, f"its program ended with {code}")) for name in names])
            if code != 0:
                print(errors[-3000:], end="")
            self.say(f"{len(names)} tests in {job.seconds():.0f} s: {group.name} {program.target}")

        # libtest has had this format for years, but calls it unstable. No other one has each result at once.
        options = ["-Z", "unstable-options", "--format=json", "--report-time", "--show-output", f"--test-threads={group.threads}"]
        command = self.command(setup, group.load, [str(program.path), *options, "--exact", *names])
        environment = {**setup.environment, "SWARMLET_TEST_RUN": "first", "RUSTC_BOOTSTRAP": "1"}
        log = self.new_log(f"{group.name}-{program.target}")
        self.waiting.append(Job(command, program.directory, environment, group.load, log, on_end, on_tick))

    def conclude(self, setup: Setup, listed: Listed, outcome: Outcome, run: str, log: str) -> Result:
        """A late test gets one more run, alone. A failed one gets none: a lost write that does not recur is still lost."""
        if outcome.status == LATE:
            self.late[listed.group] += run == "first"
            if run == "repeat":
                outcome = replace(outcome, status=FAILED, reason=f"late twice: {outcome.reason}")
            elif self.late[listed.group] > MOST_LATE:
                outcome = replace(outcome, status=FAILED, reason=f"late, like {MOST_LATE} others: {outcome.reason}")
        if outcome.status == FAILED and outcome.output:
            print("\n".join(line[:1000] for line in outcome.output.splitlines()[-PRINTED_LINES:]))
        if outcome.status != PASSED:
            self.say(f"{outcome.status.upper()}: {listed.group} {listed.test}: {outcome.reason}")
        ended, seed = time.strftime("%Y-%m-%d %H:%M:%S"), setup.environment["SEED"]
        log = os.path.relpath(log, self.record.path.parent)
        return Result(listed.group, listed.test, listed.key, outcome.status, round(outcome.seconds, 3), ended, seed, outcome.reason, log)
