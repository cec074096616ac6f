"""Tests the runner with a stand-in for a test program. The name of a test says what it does."""

import contextlib
import io
import os
import signal
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import jobs  # noqa: E402
import main  # noqa: E402
import suites  # noqa: E402
from record import Record  # noqa: E402
from session import Session, Setup  # noqa: E402
from suites import Group, Load  # noqa: E402
from workspace import Executable  # noqa: E402

PROGRAM = """#!/bin/bash
single=; [[ $* != *--nocapture* ]] || single=yes
code=0
for name; do
    [[ $name == t::* ]] || continue
    echo "$name $SWARMLET_TEST_RUN ${SWARMLET_TEST_LOAD:-batch} $SEED" >>calls
    event=ok output=
    case $name:$SWARMLET_TEST_RUN in *late*:first | *twice*) output='LATE: a leader: 3s, more than 2s' ;; esac
    case $name:$SWARMLET_TEST_RUN in
    *lost*:first | *loses_on_repeat*:repeat) [ -e cured ] || event=failed ;;
    *ignored*) event=ignored ;;
    *dies*) kill -9 $$ ;;
    *stray*) echo 'LATE: in a thread' >&2 ;;
    *interrupts*) [ -e cured ] || { sleep 0.3; kill -INT "$RUNNER"; exec sleep 60; } ;;
    *needs_*) [ "$SWARMLET_TEST_LOAD" = "${name#*needs_}" ] || { echo "NEEDS: ${name#*needs_}" >&2; exit 75; } ;;
    esac
    [ $event != failed ] || code=101
    if [ -z "$single" ]; then
        echo "{ \\"type\\": \\"test\\", \\"name\\": \\"$name\\", \\"event\\": \\"$event\\", \\"exec_time\\": 1.5, \\"stdout\\": \\"$output\\" }"
    else
        echo "$output" >&2
        [ $event != ok ] || echo 'test result: ok. 1 passed'
    fi
done
exit $code
"""


class Runs(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)
        self.program = self.directory / "program"
        self.program.write_text(PROGRAM)
        self.program.chmod(0o755)

    def run_tests(self, names, threads, sources="one", resumes=True):
        """Returns whether the run has passed, and the calls of the program. The report is in `self.report`."""
        calls = self.directory / "calls"
        calls.write_text("")
        group = Group("group", load=Load.NORMAL, threads=threads)
        environment = {"PATH": os.environ["PATH"], "SEED": "7", "RUNNER": str(os.getpid())}
        session = Session(Record(self.directory / "results"), self.directory, resumes)
        tests = [suites.Test("target", f"t::{name}") for name in names.split()]
        with contextlib.redirect_stdout(io.StringIO()), mock.patch.object(main, "RESULTS", self.directory):
            setup = Setup(group, environment, (sources,), self.directory)
            session.add_tests(setup, Executable("target", self.program, self.directory), tests)
            with contextlib.suppress(KeyboardInterrupt):
                jobs.run(session.waiting)
            has_passed = main.report(session, main.Options([group], "suite", [], resumes, None), [])
        self.report = (self.directory / "suite.md").read_text()
        return has_passed, sorted(line.removeprefix("t::") for line in calls.read_text().splitlines())

    def check(self, names, has_passed, calls, text=""):
        for threads in (0, 2):
            with self.subTest(threads=threads):
                found, made = self.run_tests(names, threads, sources=str(threads))
                self.assertEqual((found, len(made)), (has_passed, calls), made)
                self.assertIn(text, self.report)

    def test_a_pass(self):
        self.check("good", True, 1, "| group | target t::good | passed |")

    def test_a_failure_stops_nothing_and_is_not_repeated(self):
        self.check("lost good", False, 2, "| all | 2 | 1 | 1 | 0 | 0 | 0 |")

    def test_a_late_test_that_fails_is_not_repeated(self):
        self.check("late_and_lost", False, 1)

    def test_a_late_test_is_repeated_alone_with_its_seed(self):
        self.check("late", True, 2, "a leader: 3s, more than 2s")
        self.assertEqual(self.run_tests("late", 0)[1], ["late first normal 7", "late repeat alone 7"])

    def test_a_repeat_must_pass_in_time(self):
        self.check("twice", False, 2, "late twice")
        self.check("late_and_loses_on_repeat", False, 2)

    def test_nine_late_tests_fail(self):
        self.check(" ".join(f"late{number}" for number in range(9)), False, 17, "like 8 others")

    def test_a_skip_is_no_pass(self):
        self.check("ignored", False, 1, "| skipped |")

    def test_a_program_that_dies_fails(self):
        self.check("dies", False, 1, "| failed |")

    def test_a_missed_limit_without_a_test_fails(self):
        self.assertEqual(self.run_tests("stray", 2), (False, ["stray first batch 7"]))

    def test_a_run_without_tests_fails(self):
        self.check("", False, 0, "no test was found")

    def test_a_test_gets_the_load_that_it_needs(self):
        self.assertEqual(self.run_tests("needs_alone", 0), (True, ["needs_alone first alone 7", "needs_alone first normal 7"]))

    def test_a_resumed_run_repeats_only_what_has_not_passed_and_keeps_the_failure(self):
        self.run_tests("good lost", 2)
        (self.directory / "cured").touch()
        self.assertEqual(self.run_tests("good lost", 2), (True, ["lost first batch 7"]))
        self.assertRegex(self.report, "not every time:\n- group target t::lost: failed")
        self.assertEqual(self.run_tests("good lost", 2), (True, []))
        self.assertEqual(len(self.run_tests("good lost", 2, resumes=False)[1]), 2)

    def test_a_result_counts_only_for_its_sources(self):
        self.run_tests("good", 0)
        self.assertEqual(len(self.run_tests("good", 0, sources="two")[1]), 1)

    def test_passes_are_withdrawn_if_files_change_during_the_run(self):
        self.run_tests("good", 0)
        results = Record(self.directory / "results")
        results.added = results.history["group", "target t::good"][:]
        results.withdraw_passes()
        self.assertEqual(len(self.run_tests("good", 0)[1]), 1)
        self.assertNotIn("not every time", self.report)

    def test_an_interruption_keeps_the_finished_tests(self):
        # A shell starts its background jobs with this signal ignored.
        signal.signal(signal.SIGINT, signal.default_int_handler)
        self.assertFalse(self.run_tests("good interrupts", 2)[0])
        self.assertIn("| target t::interrupts | not run |", self.report)
        with (self.directory / "results").open("a") as results:
            results.write('{"group": "gro')
        (self.directory / "cured").touch()
        self.assertEqual(self.run_tests("good interrupts", 2), (True, ["interrupts first batch 7"]))
        self.assertEqual(self.run_tests("good interrupts", 2), (True, []))


class Decisions(unittest.TestCase):
    def test_the_program_and_the_seed_are_part_of_the_key(self):
        def key(**environment):
            return Setup(Group("group"), environment, (), Path()).listed("test").key

        self.assertEqual(len({key(), key(SWARMLET_BIN="1"), key(SWARMLET_BIN="2"), key(SEED="2")}), 4)
        self.assertEqual(key(TERM="xterm"), key())

    def test_an_expected_error_is_not_the_reason_of_a_failure(self):
        expected, panic = "Error: as expected\n", "thread 'a' panicked at a.rs:1:1:\n"
        self.assertEqual(jobs.reason_of_failure(f"{expected}{panic}lost\n{panic}poisoned\n"), "lost")
        self.assertEqual(jobs.reason_of_failure(f"{expected}Error: timed out\n"), "timed out")
        self.assertEqual(jobs.reason_of_failure(""), "see its output")

    def test_loads_share_the_machine(self):
        for waiting, running, expected in [
            ("normal", "normal normal waiting background", 0),
            ("normal", "normal normal normal", None),
            ("normal busy", "", 1),
            ("normal busy", "normal normal normal", None),
            ("normal busy", "busy normal", 0),
            ("alone normal", "", 1),
            ("alone", "background", 0),
            ("alone", "waiting", None),
            ("waiting normal", "alone", None),
            ("background", "alone", 0),
        ]:
            loads = [[Load(name) for name in names.split()] for names in (waiting, running)]
            self.assertEqual(jobs.next_to_start(*loads), expected, (waiting, running))

    def test_every_test_is_qualified(self):
        for target in ("lib:core", "bin:swarmlet", "bin:bench", "clusters", "daemons", "simulated", "packets", *suites.CRATES):
            for name in ("a::b", "a::slow_b"):
                self.assertFalse(suites.is_homeless(suites.Test(target, name)), (target, name))
        self.assertTrue(suites.is_homeless(suites.Test("clusters", "a::b", is_ignored=True)))
        self.assertTrue(suites.is_homeless(suites.Test("unknown", "a::b")))

    def test_only_the_clocks_are_qualified_on_hosts_with_a_debug_build(self):
        on_hosts = [group for group in suites.select(["qualify"]) if {"clusters", "machines"} & set(group.targets)]
        self.assertEqual([group.name for group in on_hosts if not group.is_optimised], ["clocks"])


if __name__ == "__main__":
    unittest.main()
