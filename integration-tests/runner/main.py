"""Builds and runs suites of tests, records each result, and resumes after an interruption.

    prerequisites -> builds -> list of tests -> jobs, as many as fit -> results.jsonl -> report

- The exit code is 0 only if the last result of every listed test is a pass. A skipped test has not passed.
- A result counts only for the sources, the program, the engine, the seed and the settings that it ran with.
- A failure stops nothing else, and is not repeated in the same run. It stays in the report after a later pass.
- A test that only missed a time limit (see lib/test-support) runs once more, alone, and must then be in time.

cargo-nextest has weights, but neither results that outlast a run nor a repeat for late tests only.
"""

import argparse
import fcntl
import os
import resource
import shutil
import signal
import subprocess
import sys
import time
import zlib
from dataclasses import dataclass
from pathlib import Path

import jobs
import record
import suites
import workspace
from record import PASSED, Record
from session import Session, Setup
from suites import ROOT, SCRIPTS, Group, Load, Test
from workspace import RESULTS, Executable, SetupError

# These tests mostly wait, so the other test programs are compiled while they run.
BUILT_FIRST = {"clusters", "daemons", "machines"}

SHARES = 4


@dataclass(frozen=True)
class Options:
    groups: list[Group]
    title: str
    only: list[str]
    resumes: bool
    share: int | None


def parse_options() -> Options:
    parser = argparse.ArgumentParser(prog="run-tests", description="Builds and runs tests. SEED=N chooses the seed.")
    names = [*suites.SUITES, *(group.name for group in suites.GROUPS)]
    parser.add_argument("suites", nargs="+", choices=names, metavar="SUITE", help=", ".join(names))
    parser.add_argument("--only", default="", metavar="'TEXT...'", help="run the tests whose names contain one of these texts")
    parser.add_argument("--resume", action="store_true", help="leave out the tests that have passed with the same sources and program")
    parser.add_argument("--share", type=int, choices=range(SHARES), help="run this quarter of the long tests on hosts")
    given = parser.parse_args()
    seed = os.environ.get("SEED") or "1"
    # Proptest would only warn, and draw a random seed.
    if not (seed.isascii() and seed.isdigit() and len(seed) < 20):
        parser.error(f"SEED is '{seed}': give a number, such as SEED=7")
    return Options(suites.select(given.suites), "-".join(given.suites), given.only.split(), given.resume, given.share)


def is_chosen(options: Options, group: Group, test: Test) -> bool:
    if options.only and not test.has(*options.only):
        return False
    module = test.name.rpartition("::")[0]
    return options.share is None or group.name != "hosts" or zlib.crc32(module.encode()) % SHARES == options.share


def install_prerequisites(groups: list[Group]) -> "subprocess.Popen[bytes]":
    """In the background, because downloads leave the processors to the compiler."""
    if any(group.needs_root for group in groups):
        workspace.output([str(SCRIPTS / "keep-sudo"), str(os.getpid())])
    names = sorted({group.prerequisites for group in groups if group.prerequisites is not None})
    script = 'for suite; do "$0" "$suite" || exit; done'
    return subprocess.Popen(["sh", "-c", script, str(SCRIPTS / "install-prerequisites"), *names])


def make_setups(groups: list[Group], sources: str, programs: list[Executable]) -> list[Setup]:
    inherited = {name: value for name, value in os.environ.items() if value or not name.startswith(("SWARMLET_", "SEED"))}
    inherited.pop("SWARMLET_BIN", None)
    inherited["PATH"] += ":/usr/local/sbin:/usr/sbin:/sbin"
    program = workspace.optimised_program() if any(group.is_optimised for group in groups) else None
    upgrades = any(group.name in ("hosts", "release", "machines") for group in groups)
    releases = workspace.build_releases(any(group.name == "hosts" for group in groups)) if upgrades else None
    if any(group.name == "hosts" for group in groups):
        # One test uses the traffic generator of the benchmarks.
        workspace.output([*workspace.CARGO, "build", "--workspace", "--locked", "--bin", "bench"])
    debug, compiler, setups = workspace.host_directory("debug"), workspace.output(["rustc", "--version"]), []
    for group in groups:
        # A seed that follows from the sources is new for each commit, and stays when a run is resumed.
        seed = inherited.get("SEED") or (str(int(sources[:8], 16)) if group.draws_seed else "1")
        environment = {**group.environment, **inherited, "SEED": seed, "PROPTEST_RNG_SEED": seed}
        facts = [sources, compiler]
        if group.is_optimised:
            environment["SWARMLET_BIN"] = str(program)
        if group.name in ("hosts", "release", "machines"):
            environment["SWARMLET_RELEASES"] = str(releases)
        if group.name == "machines":
            environment["SWARMLET_CLUSTER_TESTS"] = next(str(found.path) for found in programs if found.target == "clusters")
        if group.name == "engine":
            environment["PATH"] = f"{workspace.engine_directory()}:{environment['PATH']}"
            environment.setdefault("SWARMLET_TEST_STORE", "containerd")
        if group.needs_root:
            facts.append(workspace.engine_version(environment["PATH"]))
        setups.append(Setup(group, environment, tuple(facts), debug))
    return setups


def add_programs(session: Session, options: Options, setups: list[Setup], programs: list[Executable]) -> None:
    for program in programs:
        tests = program.tests()
        for pattern in suites.PATTERNS.get(program.target, ()):
            if not any(test.has(pattern) for test in tests):
                session.errors.append(f"no test matches {pattern}: correct runner/suites.py")
        for test in filter(suites.is_homeless, tests):
            session.errors.append(f"{test.target} {test.name} is in no suite: run it, or add it to runner/suites.py")
        for setup in setups:
            if suites.has_target(setup.group, program.target):
                chosen = [test for test in tests if setup.group.takes(test) and is_chosen(options, setup.group, test)]
                session.add_tests(setup, program, chosen)


def queue_build(session: Session, options: Options, setups: list[Setup], targets: set[str]) -> None:
    def on_end(job: jobs.Job, code: int) -> None:
        if code != 0:
            print(job.read("err"), end="")
            session.errors.append("the test programs do not compile")
            return
        session.say("compiled the other test programs")
        add_programs(session, options, setups, workspace.executables(job.read("out")))

    session.say("compiling the other test programs in the background")
    command = workspace.build_tests(targets)
    session.waiting.insert(0, jobs.Job(command, ROOT, dict(os.environ), Load.BACKGROUND, session.new_log("build"), on_end))


def run(session: Session, options: Options, sources: str, heading: list[str]) -> None:
    targets = {target for group in options.groups for target in group.targets}
    if "machines" in targets:
        # One machine runs a test on hosts.
        targets.add("clusters")
    first = targets & BUILT_FIRST or targets
    with install_prerequisites(options.groups) as installing:
        programs = workspace.executables(workspace.output(workspace.build_tests(first))) if first else []
        if any(group.needs_root or group.name == "static" for group in options.groups):
            workspace.output(workspace.build_programs())
    if installing.returncode != 0:
        raise SetupError("cannot install the prerequisites: see above")
    setups = make_setups(options.groups, sources, programs)
    for setup in setups:
        program = setup.environment.get("SWARMLET_BIN")
        facts = [*([f"the program with SHA-256 {Path(program).parent.name}"] if program else []), *setup.facts[2:]]
        if facts and "clusters" in setup.group.targets:
            heading.append(f"- {setup.group.name}: {'; '.join(facts)}")
    print(*heading, sep="\n")
    session.say("built")
    for setup in setups:
        if setup.group.command and is_chosen(options, setup.group, Test("", setup.group.name)):
            session.add_command(setup)
    add_programs(session, options, setups, programs)
    if targets - first:
        queue_build(session, options, setups, targets - first)
    jobs.run(session.waiting)
    for text in options.only:
        if not any(text in listed.test or text in listed.group for listed in session.listed):
            session.errors.append(f"no test matches {text}")


def report(session: Session, options: Options, heading: list[str]) -> bool:
    """Prints and saves the report. The verdict comes last, because build servers often show only the end."""
    results, listed = session.record, session.listed
    passed = sum(results.status(test) == PASSED for test in listed)
    errors = session.errors or ([] if listed else ["no test was found"])
    minutes = (time.monotonic() - session.started) / 60
    summary = [*record.summary(results, listed), "", f"This run took {minutes:.1f} minutes.", *(f"FAILED: {error}" for error in errors)]
    path = RESULTS / f"{options.title}{'-part' if options.only or options.share is not None else ''}.md"
    path.write_text("\n".join([*heading, "", *summary, "", *record.details(results, listed), ""]))
    print("", *summary, f"The report is {path}.", f"{passed} passed, {len(listed) - passed} failed", sep="\n")
    return passed == len(listed) and not errors


def run_and_report(session: Session, options: Options) -> int:
    sources, code = workspace.digest_of_sources(), 1
    heading = [f"# {options.title}", "", f"- sources with SHA-256 {sources}"]
    try:
        run(session, options, sources, heading)
    except KeyboardInterrupt:
        session.errors.append("the run was interrupted" + (": repeat the command to continue" if options.resumes else ""))
        code = 130
    if workspace.digest_of_sources() != sources:
        session.record.withdraw_passes()
        session.errors.append("files have changed during the run, so its passes count for no version of them: run it again")
    return 0 if report(session, options, heading) else code


def remove_old_logs() -> None:
    for logs in RESULTS.glob("logs-*"):
        if time.time() - logs.stat().st_mtime > 30 * 86400:
            shutil.rmtree(logs)


def main() -> int:
    options = parse_options()
    # A login allows 1,024 open files, and tests of the balancer need more.
    most_files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    RESULTS.mkdir(parents=True, exist_ok=True)
    with (RESULTS / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("Waiting for another run of tests, because two would miss their time limits.", flush=True)
            fcntl.flock(lock, fcntl.LOCK_EX)
        remove_old_logs()
        logs = RESULTS / time.strftime(f"logs-%Y%m%dT%H%M%S-{os.getpid()}")
        logs.mkdir()
        session = Session(Record(RESULTS / "results.jsonl"), logs, options.resumes)
        try:
            return run_and_report(session, options)
        except SetupError as error:
            print(f"FAILED: {error}", file=sys.stderr)
            return 1
