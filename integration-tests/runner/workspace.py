"""Builds the workspace, lists its tests, and names what they run with."""

import hashlib
import json
import os
import re
import shlex
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

from suites import ROOT, SCRIPTS, Test

TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()
RESULTS = TARGET / "test-results"
CARGO = shlex.split(os.environ.get("CARGO") or "cargo")
SID_ENGINE = "/var/cache/swarmlet-tests/engine"


class SetupError(Exception):
    """Nothing can be tested until the user has solved this."""


@dataclass(frozen=True)
class Executable:
    target: str
    path: Path
    # Cargo starts a test in the directory of its package.
    directory: Path

    def tests(self) -> list[Test]:
        def listed(*options: str) -> list[str]:
            text = output([str(self.path), "--list", "--format=terse", *options])
            return [line.removesuffix(": test") for line in text.splitlines() if line.endswith(": test")]

        ignored = set(listed("--ignored"))
        return [Test(self.target, name, name in ignored) for name in listed()]


def output(command: list[str]) -> str:
    try:
        return subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise SetupError(f"`{shlex.join(command)}` failed: {error}") from error


def host_directory(profile: str) -> Path:
    return TARGET / output(["rustc", "--print", "host-tuple"]).strip() / profile


def build_tests(targets: set[str]) -> list[str]:
    """Always the whole workspace: selecting packages would change the features of dependencies, and build them again."""
    options = {"lib:*": ["--lib"], "bin:*": ["--bins"], "bin:swarmlet": ["--bin", "swarmlet"]}
    selection = [word for target in sorted(targets) for word in options.get(target, ["--test", target])]
    return [*CARGO, "test", "--workspace", "--locked", "--no-run", "--message-format=json-render-diagnostics", *selection]


def build_programs() -> list[str]:
    """The same build. Only `cargo build` lists the sources of a program, by which tests on hosts see that it is current."""
    return [*CARGO, "build", "--workspace", "--locked", "--exclude", "swarmlet-bench", "--bins", "--test", "clusters"]


def executables(messages: str) -> list[Executable]:
    found = []
    for message in map(json.loads, messages.splitlines()):
        if message.get("executable") and message["profile"]["test"]:
            kind, name = message["target"]["kind"][0], message["target"]["name"]
            target = name if kind == "test" else f"{kind}:{name}"
            found.append(Executable(target, Path(message["executable"]), Path(message["manifest_path"]).parent))
    return found


def build_releases(needs_all: bool) -> str:
    """The tests of upgrades run as root, who may have no toolchain. Returns the directory of the programs."""
    sources = [SCRIPTS / "src/release.rs", *([SCRIPTS / "tests/clusters/upgrade.rs"] if needs_all else [])]
    commits = sorted({commit for path in sources for commit in re.findall(r'"([0-9a-f]{8})"', path.read_text())})
    programs = [output([str(SCRIPTS / "build-release"), commit]) for commit in commits]
    return str(Path(programs[0]).parents[1])


def optimised_program() -> Path:
    """A copy of the program under test, so that a build during the run does not replace it."""
    given = os.environ.get("SWARMLET_BIN")
    if not given:
        output([*CARGO, "build", "--release", "--locked"])
    program = Path(given) if given else host_directory("release") / "swarmlet"
    if not (program.is_file() and os.access(program, os.X_OK)):
        raise SetupError(f"SWARMLET_BIN is {program}, which is no program: name one, or unset the variable")
    copy = RESULTS / "programs" / digest_of(program) / "swarmlet"
    if not copy.exists():
        shutil.rmtree(copy.parents[1], ignore_errors=True)
        copy.parent.mkdir(parents=True)
        shutil.copy(program, copy.with_suffix(".new"))
        copy.with_suffix(".new").rename(copy)
    return copy


def engine_directory() -> str:
    directory = os.path.abspath(os.environ.get("SWARMLET_TEST_ENGINE") or SID_ENGINE)
    if not os.access(f"{directory}/dockerd", os.X_OK):
        raise SetupError(f"ENGINE is {directory}, which has no program dockerd: name a directory with an engine")
    return directory


def engine_version(path: str) -> str:
    dockerd = shutil.which("dockerd", path=path)
    return output([dockerd, "--version"]).strip() if dockerd else "no engine"


def digest_of(path: Path) -> str:
    return hashlib.sha256(path.read_bytes()).hexdigest()


def digest_of_sources() -> str:
    """Covers every file that git does not ignore: tests also read scripts, recordings and the manual."""
    names = output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]).split("\0")
    paths = [ROOT / name for name in sorted(set(names))]
    lines = [f"{path.relative_to(ROOT)} {os.access(path, os.X_OK)} {digest_of(path)}" for path in paths if path.is_file()]
    return hashlib.sha256("\n".join(lines).encode()).hexdigest()
