"""The results of all runs, in a file that only grows, and the report about them."""

import json
import os
from collections import defaultdict
from dataclasses import asdict, dataclass, replace
from pathlib import Path

PASSED, LATE, FAILED, SKIPPED = "passed", "late", "failed", "skipped"
NOT_RUN = "not run"


@dataclass(frozen=True)
class Listed:
    """A test of one group. `key` is the digest of everything that its result depends on."""

    group: str
    test: str
    key: str


@dataclass(frozen=True)
class Result:
    group: str
    test: str
    key: str
    status: str
    seconds: float
    ended: str
    seed: str
    # Why it did not pass, and the file with its output.
    reason: str = ""
    log: str = ""


class Record:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.history: defaultdict[tuple[str, str], list[Result]] = defaultdict(list)
        text = path.read_text(errors="replace") if path.exists() else ""
        for line in text.splitlines():
            try:
                result = Result(**json.loads(line))
            except (ValueError, TypeError):
                # An interruption has cut the line off. That test runs again.
                continue
            self.history[result.group, result.test].append(result)
        self.added: list[Result] = []
        self.separator = "" if text.endswith("\n") or not text else "\n"

    def add(self, results: list[Result]) -> None:
        with self.path.open("a") as file:
            file.write(self.separator + "".join(json.dumps(asdict(result)) + "\n" for result in results))
            file.flush()
            os.fsync(file.fileno())
        self.separator = ""
        self.added += results
        for result in results:
            self.history[result.group, result.test].append(result)

    def withdraw_passes(self) -> None:
        """For a run whose tests may have read other files than their key says."""
        self.add([replace(result, status=NOT_RUN) for result in self.added if result.status == PASSED])

    def latest(self, listed: Listed) -> Result | None:
        results = reversed(self.history[listed.group, listed.test])
        return next((result for result in results if result.key == listed.key), None)

    def status(self, listed: Listed) -> str:
        latest = self.latest(listed)
        return latest.status if latest else NOT_RUN

    def setbacks(self, listed: Listed) -> list[Result]:
        """Every result that was no pass. Those of earlier programs stay, because a change need not have been their cure."""
        return [result for result in self.history[listed.group, listed.test] if result.status not in (PASSED, NOT_RUN)]


def table(record: Record, tests: list[Listed]) -> list[str]:
    statuses = (PASSED, FAILED, LATE, SKIPPED, NOT_RUN)
    lines = [f"| group | tests | {' | '.join(statuses)} | minutes of its tests |", "|---|" + "--:|" * (len(statuses) + 2)]
    groups = defaultdict(list)
    for test in tests:
        groups[test.group].append(test)
    for name, members in [*groups.items(), ("all", tests)]:
        found = [record.status(test) for test in members]
        seconds = sum(result.seconds for result in map(record.latest, members) if result)
        counts = " | ".join(str(found.count(status)) for status in statuses)
        lines.append(f"| {name} | {len(members)} | {counts} | {seconds / 60:.1f} |")
    return lines


def describe(test: Listed, result: Result) -> str:
    earlier = "" if result.key == test.key else ", with an earlier program or earlier tests"
    return f"- {test.group} {test.test}: {result.status} at {result.ended} with SEED={result.seed}{earlier}: {result.reason} ({result.log})"


def summary(record: Record, tests: list[Listed]) -> list[str]:
    lines = table(record, tests)
    unpassed = [(test, record.latest(test)) for test in tests if record.status(test) not in (PASSED, NOT_RUN)]
    if unpassed:
        lines += ["", "Not passed:", *(describe(test, result) for test, result in unpassed if result)]
    passed = [test for test in tests if record.status(test) == PASSED]
    setbacks = [describe(test, result) for test in passed for result in record.setbacks(test)]
    if setbacks:
        lines += ["", "Passed, but not every time:", *setbacks]
    return lines


def details(record: Record, tests: list[Listed]) -> list[str]:
    lines = ["| group | test | result | seconds |", "|---|---|---|--:|"]
    for test in tests:
        latest = record.latest(test)
        seconds = f"{latest.seconds:.1f}" if latest else ""
        lines.append(f"| {test.group} | {test.test} | {record.status(test)} | {seconds} |")
    return lines
