"""Which tests exist, and how each is run. Every test of the workspace belongs to one group of GROUPS.

A `slow_` or `as_root_` in its name moves a test from `make test` to `make test-long`. Tests on hosts are long unless TOUR
names them.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SCRIPTS = ROOT / "integration-tests"


class Load(Enum):
    """How much of the machine a job takes. `src/admission.rs` has the last three."""

    # It only computes, and has no time limit: it gets the processor time that the others leave.
    BACKGROUND = "background"
    # It mostly waits for timers of minutes.
    WAITING = "waiting"
    NORMAL = "normal"
    BUSY = "busy"
    ALONE = "alone"


@dataclass(frozen=True)
class Test:
    """`target` is the name of a test program, such as `clusters`. Unit tests have `lib:CRATE` or `bin:PROGRAM`."""

    target: str
    name: str
    is_ignored: bool = False

    def has(self, *parts: str) -> bool:
        return any(part in self.name for part in parts)


@dataclass(frozen=True)
class Group:
    name: str
    # Cargo's selection of targets, and the tests of them that belong here. A command has neither.
    targets: tuple[str, ...] = ()
    takes: Callable[[Test], bool] = lambda _test: False
    command: tuple[str, ...] = ()
    load: Load = Load.ALONE
    # The tests of one target share a process with this many threads. With 0, each test has its own process.
    threads: int = 0
    limit_minutes: int = 30
    needs_root: bool = False
    # The argument of `install-prerequisites`.
    prerequisites: str | None = None
    # Whether it tests the optimised program, or the one in SWARMLET_BIN.
    is_optimised: bool = False
    # Whether another commit gets another seed. Other groups have the seed 1.
    draws_seed: bool = False
    environment: dict[str, str] = field(default_factory=dict)
    # What starts the test program. `{debug}` is the directory of the workspace's programs.
    wrapper: tuple[str, ...] = ()


def test_targets(*folders: str) -> tuple[str, ...]:
    """Test programs are found by their files, so that each new one belongs to a suite."""
    paths = [path for folder in folders for path in (ROOT / folder).glob("tests/*")]
    return tuple(sorted(path.stem for path in paths if path.suffix == ".rs" or (path / "main.rs").exists()))


def members() -> list[str]:
    line = next(line for line in (ROOT / "Cargo.toml").read_text().splitlines() if line.startswith("members = "))
    return line.split('"')[1::2]


UNITS = ("lib:*", "bin:swarmlet")
SCENARIOS = test_targets("compat/compose", "core", "proto")
KERNEL = ("packets", "steering")
CRATES = tuple(
    target
    for target in test_targets(*members())
    if target not in (*SCENARIOS, *KERNEL, "clusters", "daemons", "machines", "s3_servers")
)

TOUR = (
    "tour::",
    "demo::",
    "manual::every_page",
    "faults::writes::all_managers_killed_during_200_writes_lose_no_acknowledged_one",
    "https::an_application_is_updated_and_its_certificate_renewed_without_a_failed_request",
    "faults::alone::without_any_manager_containers_come_back_and_a_rebooted_host_serves",
)
ON_OTHER_ENGINE = (
    "tour::",
    "engines::",
    "engine_settings::",
    "from_source::",
    "updates::images::",
    "faults::registry::",
    "power_cuts::images::",
    "power_cuts::random::during_a_deployment",
    "power_cuts::random::during_a_pull",
    "selftest::a_ring_of_five",
)
# They depend most on the kernel's verifier. A test takes half a minute on an emulated processor.
ON_OTHER_KERNELS = (
    "data_and_the_clients_address data_arrives_without_offloads both_ends_learn_a_small_mtu a_padded_rst all_targets_refuse "
    "a_deleted_container a_connection_of_the_relay a_draining_target work_without_the_daemon remove_leaves_nothing "
    "the_syn_of_a_mac a_firewall_in_front a_lost_host_are_reset"
).split()
WITH_RELEASE_FILES = ("tour::an_application", "package::release::", "upgrade::hosts_of_the_last_release")
RATE = "handover::slow_twenty_balancers"
# The debug program needs a processor of its own to plan 5,000 configs within the deadline of a request.
LONG_LISTS = "long_lists::"
CLOCKS = "faults::clocks::"
RANDOM_CUTS = "power_cuts::random::"
SOAK = "postgres_ha::soak::soak"

# These tests on hosts take minutes, in which the processors are mostly idle.
WAITING = (
    "disks::nodes_remove_what_they_brought",
    "many_deployments::",
    "monitoring::prometheus_alerts",
    "slow_link::",
    "selftest::the_leader_removes_the_test",
    "aws::roles::sdks_keep_their_credentials",
    "faults::siege::peers_that_vanish",
)

# Ignored functions that write a recording or a measurement. Any other ignored test must belong to a group.
NOT_TESTS = ("recovery::releases::record", "continuous::benchmark::measure", "format::speed_and_memory_for_2_gb")

# Each of these must match a test, so that a renamed one does not leave its suite unnoticed.
PATTERNS = {
    "clusters": (*TOUR, *ON_OTHER_ENGINE, *WITH_RELEASE_FILES, *WAITING, CLOCKS, RANDOM_CUTS, SOAK),
    "daemons": (RATE, LONG_LISTS),
    "packets": tuple(ON_OTHER_KERNELS),
}


def is_short(test: Test) -> bool:
    return not test.is_ignored and not test.has("::slow_", "as_root_", "real_engine::")


def is_slow(test: Test) -> bool:
    return not test.is_ignored and test.has("::slow_") and not test.has(RATE, LONG_LISTS, "as_root_", "real_engine::")


def is_raft(test: Test) -> bool:
    return test.has("raft::")


def named(*parts: str) -> Callable[[Test], bool]:
    return lambda test: test.has(*parts)


def on_hosts(
    name: str,
    takes: Callable[[Test], bool],
    *,
    prerequisites: str = "long",
    is_optimised: bool = True,
    draws_seed: bool = False,
    limit_minutes: int = 30,
    environment: dict[str, str] | None = None,
) -> Group:
    return Group(
        name,
        ("clusters",),
        takes,
        load=Load.NORMAL,
        limit_minutes=limit_minutes,
        needs_root=True,
        prerequisites=prerequisites,
        is_optimised=is_optimised,
        draws_seed=draws_seed,
        environment=environment or {},
    )


def is_long_on_hosts(test: Test) -> bool:
    return not test.is_ignored and not test.has(*TOUR, CLOCKS)


GROUPS = (
    Group("runner", command=("python3", "-B", str(SCRIPTS / "runner/tests/test_runner.py")), load=Load.BUSY),
    Group("units", UNITS, lambda test: is_short(test) and not is_raft(test), load=Load.BUSY, threads=2),
    Group("scenarios", SCENARIOS, is_short, load=Load.BUSY, threads=2),
    # Tests on loopback mostly wait, so they have more threads than there are processors. But the tests of Raft keep both
    # processors busy, and the managers of another group would lose their leader.
    Group("raft", UNITS, lambda test: is_short(test) and is_raft(test), threads=3, prerequisites=""),
    Group("daemons", ("daemons",), is_short, threads=4, prerequisites=""),
    Group("crates", CRATES, is_short, threads=3, prerequisites=""),
    Group("static", command=(str(SCRIPTS / "check-static"), "{debug}/swarmlet"), load=Load.WAITING),
    Group("packets", ("packets",), named(""), threads=2, needs_root=True, prerequisites=""),
    # `make test` has no time to build the optimised program.
    on_hosts("tour", named(*TOUR), prerequisites="", is_optimised=False),
    Group("workflows", command=(str(ROOT / ".ci/check-workflows"),), load=Load.WAITING),
    Group("slow-simulation", ("simulated",), is_slow, load=Load.BACKGROUND, threads=2, draws_seed=True),
    Group(
        "more-cases",
        ("simulated",),
        named("retries::", "deployments::", "placement::", "properties::"),
        load=Load.BACKGROUND,
        threads=2,
        environment={"PROPTEST_CASES": "128"},
    ),
    Group(
        "slow",
        (*UNITS, *(target for target in SCENARIOS if target != "simulated"), *CRATES),
        is_slow,
        threads=2,
        prerequisites="long",
    ),
    Group("slow-daemons", ("daemons",), is_slow, threads=5, prerequisites="long"),
    Group("rate", ("daemons",), named(RATE), is_optimised=True),
    Group("long-lists", ("daemons",), named(LONG_LISTS)),
    # The benchmarks and other programs would make the build of `make test` longer.
    Group("programs", ("bin:*",), lambda test: test.target != "bin:swarmlet", load=Load.BUSY, threads=2),
    Group("s3", ("s3_servers",), named(""), load=Load.BUSY, threads=2, prerequisites="long"),
    Group("steering", ("steering",), named(""), threads=2, needs_root=True, prerequisites="long"),
    Group("kernel", (*UNITS, "daemons", *CRATES), named("as_root_"), threads=2, needs_root=True, prerequisites="long"),
    Group(
        "docker",
        ("runtimes",),
        named("real_engine::"),
        threads=2,
        needs_root=True,
        prerequisites="long",
        wrapper=("{debug}/hosts", "1"),
    ),
    on_hosts("hosts", is_long_on_hosts),
    # Only a debug build has a clock to set.
    on_hosts("clocks", named(CLOCKS), is_optimised=False),
    on_hosts("engine", named(*ON_OTHER_ENGINE), prerequisites="engine"),
    on_hosts("optimised-tour", named(*TOUR), prerequisites=""),
    on_hosts("cuts", named(RANDOM_CUTS), prerequisites="", draws_seed=True, environment={"SWARMLET_CUTS": "17"}),
    on_hosts(
        "soak",
        named(SOAK),
        prerequisites="soak",
        draws_seed=True,
        limit_minutes=24 * 60,
        environment={"SWARMLET_SOAK_MINUTES": "10"},
    ),
    on_hosts("release", named(*WITH_RELEASE_FILES), prerequisites="packages"),
    Group("template", command=(str(SCRIPTS / "template/run"),), load=Load.BUSY, limit_minutes=120),
    Group(
        "verifiers",
        ("packets",),
        named(*ON_OTHER_KERNELS),
        limit_minutes=120,
        needs_root=True,
        wrapper=(str(SCRIPTS / "on-kernels"),),
    ),
    Group(
        "machines",
        ("machines",),
        named(""),
        limit_minutes=6 * 60,
        needs_root=True,
        prerequisites="packages",
        is_optimised=True,
    ),
)

FAST = "runner units scenarios"
LOOPBACK = "raft daemons crates static"
SHORT = f"{FAST} {LOOPBACK} packets"
LONG = (
    "workflows slow-simulation more-cases slow slow-daemons rate long-lists programs s3 steering kernel docker "
    "hosts clocks engine"
)

# The name of each group is a suite, too.
SUITES = {
    "fast": FAST,
    "loopback": LOOPBACK,
    "simulation": "slow-simulation more-cases",
    "short": f"{SHORT} tour",
    "long": LONG,
    "qualify": f"{SHORT} optimised-tour {LONG} cuts soak template verifiers machines",
}


def select(names: list[str]) -> list[Group]:
    """Raises KeyError for a name that is neither a suite nor a group."""
    by_name = {group.name: group for group in GROUPS}
    chosen = {part: by_name[part] for name in names for part in SUITES.get(name, name).split()}
    return list(chosen.values())


def has_target(group: Group, target: str) -> bool:
    return target in group.targets or target.split(":")[0] + ":*" in group.targets


def is_homeless(test: Test) -> bool:
    """Whether `make qualify` would leave this test out."""
    if test.is_ignored and test.has(*NOT_TESTS):
        return False
    return not any(has_target(group, test.target) and group.takes(test) for group in select(["qualify"]))
