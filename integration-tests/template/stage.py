"""moto, copies of the template, and a host made of stand-ins."""

import base64
import json
import os
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any
from unittest import mock

import boto3

REPOSITORY = Path(__file__).resolve().parents[2]
MOTO = "http://127.0.0.1:5000"
ACCOUNT = "123456789012"
# moto forgets the first two attributes of a group, and invents the other two for a hook.
WRONG_IN_MOTO = {"default_instance_warmup", "instance_maintenance_policy", "notification_target_arn", "role_arn"}


def start_moto(home: Path) -> subprocess.Popen[bytes]:
    assert [name for _, name in socket.if_nameindex()] == ["lo"], "start this test with `make test-template`"
    run("ip", "link", "set", "lo", "up")
    tempfile.tempdir = str(home)
    os.environ.update(
        HOME=str(home), CHECKPOINT_DISABLE="1", TF_INPUT="0", AWS_EC2_METADATA_DISABLED="true",
        AWS_ENDPOINT_URL=MOTO, AWS_REGION="eu-west-1", AWS_DEFAULT_REGION="eu-west-1", AWS_MAX_ATTEMPTS="2",
        AWS_ACCESS_KEY_ID="test", AWS_SECRET_ACCESS_KEY="test",
        MOTO_IAM_LOAD_MANAGED_POLICIES="true", MOTO_ACM_VALIDATION_WAIT="0",
    )
    moto = subprocess.Popen(["moto_server"], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    for _ in range(300):
        try:
            reset_moto()
            return moto
        except OSError:
            time.sleep(0.2)
    raise TimeoutError("moto did not start")


def reset_moto() -> None:
    urllib.request.urlopen(f"{MOTO}/moto-api/reset", b"").close()


def aws(service: str) -> Any:
    return boto3.client(service)


class Failed(Exception):
    """A command has failed. The text is its output, on one line."""


def run(*command: str | Path, **options: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=900, **options)
    if done.returncode:
        raise Failed(" ".join((done.stdout[-500:] + done.stderr).split()))
    return str(done.stdout)


def write_scripts(directory: Path, scripts: dict[str, str]) -> None:
    for program, script in scripts.items():
        (directory / program).write_text(f"#!/bin/sh\n{script}\n")
        (directory / program).chmod(0o755)


def stand_ins(**scripts: str) -> Any:
    """A context in which these scripts replace the programs of the same names."""
    directory = Path(tempfile.mkdtemp())
    write_scripts(directory, scripts)
    return mock.patch.dict(os.environ, PATH=f"{directory}:{os.environ['PATH']}")


def aws_cli(commands: dict[str, str]) -> str:
    """A script that answers some commands itself. moto has no quotas for EC2, and its launches never fail."""
    cases = "".join(f"{command}) {script} ;; " for command, script in commands.items())
    return f'case $2 in {cases}*) exec {shutil.which("aws")} "$@" ;; esac'


class Template:
    """A copy of docs/aws with a separate state."""

    def __init__(self, commit: str = "", **variables: object) -> None:
        self.root = Path(tempfile.mkdtemp())
        self.directory = self.root / "docs/aws"
        self.directory.mkdir(parents=True)
        self.variables = variables
        self.check_out(commit)

    def check_out(self, commit: str = "") -> None:
        if commit:
            archive = self.root / "old.tar"
            run("git", "-c", "safe.directory=*", "-C", REPOSITORY, "archive", "-o", archive, commit, "docs/aws")
            run("tar", "-C", self.root, "-xf", archive)
        else:
            private = shutil.ignore_patterns(".terraform*", "*.tfstate*", "*.tfvars*")
            shutil.copytree(REPOSITORY / "docs/aws", self.directory, ignore=private, dirs_exist_ok=True)
        # The two tools look for the provider below different names.
        (provider,) = Path(os.environ["PROVIDERS"]).glob("*/hashicorp/aws/*/*")
        address = re.findall(r"provider\[(\S+/hashicorp/aws)]", self.run("providers"))[0]
        link = self.root / "plugins" / address / provider.parent.name / provider.name
        if not link.exists():
            link.parent.mkdir(parents=True)
            link.symlink_to(provider)
            self.run("init", f"-plugin-dir={self.root / 'plugins'}")
            # With a digest in the lock file, every command would read the provider's whole gigabyte.
            lock = f'provider "{address}" {{\n  version = "{provider.parent.name}"\n}}\n'
            (self.directory / ".terraform.lock.hcl").write_text(lock)

    def build(self, processor: str = "x86_64", profile: str = "release", content: bytes = b"") -> Path:
        """Writes the header of a Linux program where Cargo would."""
        path = self.root / f"target/{processor}-unknown-linux-gnu/{profile}/swarmlet"
        path.parent.mkdir(parents=True, exist_ok=True)
        machine = {"x86_64": 62, "aarch64": 183}[processor]
        path.write_bytes(b"\x7fELF\2\1\1".ljust(16, b"\0") + bytes([3, 0, machine, 0, 1, 0, 0, 0]) + content)
        return path

    def run(self, command: str, *arguments: str) -> str:
        (self.directory / "terraform.tfvars.json").write_text(json.dumps(self.variables))
        return run(os.environ["TERRAFORM"], command, "-no-color", *arguments, cwd=self.directory)

    def apply(self) -> dict[str, Any]:
        """Returns the outputs."""
        self.run("apply", "-auto-approve")
        return {name: output["value"] for name, output in json.loads(self.run("output", "-json")).items()}

    def interrupt_apply_at(self, text: str) -> None:
        """Presses Ctrl-C when `apply` prints this text."""
        command = [os.environ["TERRAFORM"], "apply", "-no-color", "-auto-approve"]
        with subprocess.Popen(command, cwd=self.directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            assert process.stdout and any(text in line for line in process.stdout), f"apply has not printed {text}"
            process.send_signal(signal.SIGINT)
            process.communicate(timeout=120)

    def destroy(self) -> None:
        self.run("destroy", "-auto-approve")

    def plan(self, *arguments: str) -> dict[str, list[str]]:
        """Returns the actions for each resource that would change."""
        self.planned = self.run("plan", "-out=plan", *arguments)
        changes = json.loads(self.run("show", "-json", "plan"))["resource_changes"]
        return {each["address"]: each["change"]["actions"] for each in changes if is_real(each["change"])}


def is_real(change: Any) -> bool:
    if change["actions"] != ["update"]:
        return bool(change["actions"] != ["no-op"])
    before, after = (without_empty(change[side]) for side in ["before", "after"])
    return any(before.get(name) != after.get(name) for name in (before | after).keys() - WRONG_IN_MOTO)


def without_empty(value: Any) -> Any:
    """The provider writes an unset attribute as null or as an empty value."""
    if isinstance(value, dict):
        return {name: without_empty(each) for name, each in value.items() if each}
    return [without_empty(each) for each in value] if isinstance(value, list) else value


def launch_data(name: str) -> Any:
    found = aws("ec2").describe_launch_template_versions(LaunchTemplateName=f"swarmlet-{name}", Versions=["$Latest"])
    return found["LaunchTemplateVersions"][0]["LaunchTemplateData"]


class Host:
    """Runs a cluster's user data. The download and its check are real; stand-ins record all other commands."""

    def __init__(self, name: str, flags: str = "--restore-from URL --backup-to URL") -> None:
        self.root = root = Path(tempfile.mkdtemp())
        record = f'echo "${{0##*/}} $*" >>{root}/calls'
        fail_once = '[ -e "$0.failed" ] || { touch "$0.failed"; exit 1; }'
        scripts = {
            "aws": f'{fail_once}; exec {shutil.which("aws")} "$@"',
            "curl": f'{fail_once}; cp {root}/systemctl "$3"',
            "dnf": f"{fail_once}; {record}",
            "swarmlet": f'if [ "$2" = --help ]; then echo "{flags}"; else {record}; fi',
            # The downloaded program is only a header. It becomes the stand-in when it is made executable.
            "chmod": f'install {root}/swarmlet "$2"',
            "systemctl": record, "ln": record, "sleep": "",
        }
        write_scripts(root, scripts)
        script = base64.b64decode(launch_data(name)["UserData"]).decode()
        (root / "user-data").write_text(script.replace("/etc/docker", str(root)))
        run("shellcheck", root / "user-data")
        (root / "calls").touch()

    def boot(self) -> list[str]:
        run("sh", self.root / "user-data", env=os.environ | {"PATH": f"{self.root}:{os.environ['PATH']}"})
        return self.calls()

    def calls(self) -> list[str]:
        return (self.root / "calls").read_text().splitlines()
