#!/usr/bin/env python3
"""Records what `docker compose config` makes of generated env files, overrides and variables.

    compat/compose/tests/answers/record.py docker compose > compat/compose/tests/answers/cases.jsonl

The arguments are the command of Compose, which needs no engine for this. The first line of the output has its version,
and each other line has one case. Inputs that Compose refuses are left out, and so are the differences that
docs/reference/compose.md lists. SEED and COUNT in the environment choose other inputs, or more of them.
COMPOSE_VERSION names the version of a build that does not know it.
"""

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import asdict, dataclass, field
from pathlib import Path
from random import Random
from typing import Any

ENVIRONMENT = {"S": "set", "E": ""}

PIECES = ["a", "b c", "#", " #", "\t#", "=", ":", "é", "$S", "${S}", "$$", "$", "${U:-d}", "${V0}", "$OWN", " "]
ESCAPES = ["\\n", "\\t", "\\a", "\\\\", "\\$S", "\\'", '\\"', "\\x", "\\0101", "\\012", "\n"]

# Values of a service's keys in YAML. Each file of a merge takes one of them for some keys.
KEYS = {
    "environment": ["{A: x, B: True}", "{A: null}", "[A=1, A=2, C=True]", "[B, S]", "{dns: y, S: }", "!reset null"],
    "labels": ["{A: FALSE, B: 'True'}", "[A=y, C]", "{B: null}", "!override {D: z}", "!reset {}"],
    "command": ["a 'b c'", "[d]", "null", "[]"],
    "entrypoint": ["e", "[f, g]", "null", "[]"],
    "user": ["one", "two", "null", "!reset null"],
    "extra_hosts": ["['h:1.1.1.1']", "['h=2.2.2.2', 'i=1.1.1.1']", "{h: 1.1.1.1}"],
    "dns": ["1.1.1.1", "[2.2.2.2, 1.1.1.1]", "''", "!override [3.3.3.3]"],
    "sysctls": ["{net.a: 1}", "[net.a=2, net.b=3]"],
    "volumes": ["['/a:/x']", "['/b:/x:ro', '/a:/y']", "['/c:/y', '/d:/y']", "!reset []"],
    "ports": ["['80:80']", "['80:80', '53:53/udp']", "!override ['81:80']"],
    "logging": [
        "{driver: local, options: {max-size: 1m}}",
        "{options: {max-size: 2m, max-file: '3'}}",
        "{driver: json-file}",
    ],
    "depends_on": ["[b]", "{b: {condition: service_healthy}}"],
    "env_file": ["one.env", "[two.env, one.env]"],
}


@dataclass
class Case:
    """Files below /project, and how Compose is called for them."""

    files: dict[str, str]
    environment: dict[str, str] = field(default_factory=lambda: dict(ENVIRONMENT))
    env_files: list[str] = field(default_factory=list)
    directory: str = ""


def service(keys: str) -> str:
    return f"services: {{a: {{image: i, {keys}}}, b: {{image: i}}}}"


def env_file(random: Random) -> Case:
    text = ""
    for number in range(6):
        quote = random.choice(["", "", "'", '"', '"'])
        pieces = PIECES + (ESCAPES if quote else ESCAPES[:-1])
        value = "".join(random.choices(pieces, k=random.randint(0, 4)))
        start = random.choice(["", "", " ", "export ", "export\t", "# c\n"])
        sign = random.choice(["=", "=", "=", " = ", ": "])
        end = random.choice(["\n", "\n", "\r\n", " # c\n", " \n\n", "\nS\n"])
        text += f"{start}V{number}{sign}{quote}{value}{quote}{end}"
    if random.random() < 0.3:
        return Case({"compose.yaml": service("environment: [V0, V1, V2, V3, V4, V5]"), ".env": text})
    return Case({"compose.yaml": service("env_file: e, environment: [OWN=own]"), "e": text})


def expression(random: Random, depth: int) -> str:
    name = random.choice("SEU")
    if depth == 0 or random.random() < 0.3:
        return random.choice(["a", "-", ":", " ", "$$", "$1", "$(x)", "{a}", "+?", f"${name} ", f"${{{name}}}"])
    inner = "".join(expression(random, depth - 1) for _ in range(random.randint(0, 2)))
    operator = random.choice([":-", "-", ":+", "+"] + ([":?", "?"] if name == "S" else []))
    return f"${{{name}{operator}{inner}}}"


def variables(random: Random) -> Case:
    values = {f"V{number}": expression(random, 3) + expression(random, 1) for number in range(6)}
    return Case({"compose.yaml": service(f"environment: {json.dumps(values)}")})


def merge(random: Random) -> Case:
    keys = random.sample(sorted(KEYS), 4)
    first = ", ".join(f"{key}: {random.choice([v for v in KEYS[key] if 'null' not in v])}" for key in keys)
    second = ", ".join(f"{key}: {random.choice(KEYS[key])}" for key in keys)
    ways = [
        {"compose.yaml": service(first), "compose.override.yml": service(second)},
        {"compose.yaml": f"{service(first)}\n---\n{service(second)}"},
        {"base.yaml": service(first), "compose.yaml": service(f"extends: {{file: base.yaml, service: a}}, {second}")},
        {"base.yaml": service(first), "compose.yaml": f"include: [base.yaml]\n{service(second)}"},
    ]
    env_files = {"one.env": "A=one\nF=$G", "two.env": "A=two\nG=2"} if "env_file" in keys else {}
    return Case(random.choice(ways) | env_files)


def searches() -> Iterator[Case]:
    """Which files are read, and what their paths and variables refer to."""
    uses = service("user: 'u$A$B'")
    dotenv = {"compose.yaml": uses, ".env": "A=1\nB=1"}
    yield Case(dotenv | {"e": "A=2", "f": "A=3$A"}, env_files=["e", "f"])
    yield Case(dotenv | {"e": "A=2"}, environment={"COMPOSE_ENV_FILES": "e"})
    yield Case(dotenv | {"s/.env": "A=2"}, directory="s")
    yield Case({"s/c.yaml": uses, ".env": "A=1\nCOMPOSE_FILE=s/c.yaml", "s/.env": "A=2\nB=2"})
    yield Case({"s/c.yaml": uses, ".env": "A=1", "s/.env": "A=2\nB=2"}, environment={"COMPOSE_FILE": "s/c.yaml"})
    overrides = ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml"]
    for start in range(3):
        yield Case({"docker-compose.yaml": uses} | {name: service(f"user: {name}") for name in overrides[start:]})
    other = {"s/c.yaml": service("user: 'u$A$B', env_file: e"), "s/e": "X=s", "e": "X=top", "s/.env": "A=2\nB=2"}
    for text in [
        "include: [s/c.yaml]",
        "include: [{path: s/c.yaml, project_directory: .}]",
        "include: [{path: [s/c.yaml], env_file: e}]",
        service("extends: {file: s/c.yaml, service: a}"),
        "services: {a: {extends: b}, b: {extends: {file: s/c.yaml, service: a}, labels: [x=y]}}",
    ]:
        yield Case(other | {"compose.yaml": text, ".env": "A=1"})


def facts(service: dict[str, Any]) -> list[str]:
    """What the test compares of a service."""
    found = [f"env {name}={value}" for name, value in service.get("environment", {}).items() if value is not None]
    found += [f"label {name}={value}" for name, value in service.get("labels", {}).items()]
    found += [f"sysctl {name}={value}" for name, value in service.get("sysctls", {}).items()]
    found += [f"host {host}" for host in service.get("extra_hosts", [])]
    found += [f"dns {server}" for server in service.get("dns", [])]
    found += [f"port {p['published']}:{p['target']}/{p['protocol']}" for p in service.get("ports", [])]
    found += [f"mount {m['source']}:{m['target']}{':ro' * m.get('read_only', 0)}" for m in service.get("volumes", [])]
    found += [f"after {name} {one['condition']}" for name, one in service.get("depends_on", {}).items()]
    if service.get("command"):
        found.append("command " + "|".join(service["command"]))
    if service.get("entrypoint") is not None:
        found.append("entrypoint " + "|".join(service["entrypoint"]))
    if "user" in service:
        found.append(f"user {service['user']}")
    if "logging" in service:
        found.append(f"log {service['logging'].get('driver', 'json-file')}")
        found += [f"log {name}={value}" for name, value in service["logging"].get("options", {}).items()]
    # The output of `config` is a Compose file again.
    return sorted(fact.replace("$$", "$") for fact in found)


def answer(compose: list[str], case: Case) -> list[str] | None:
    """The facts of service `a`, or None if Compose refuses the files."""
    with tempfile.TemporaryDirectory() as directory:
        for name, text in case.files.items():
            path = Path(directory, name)
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(text.encode())
        flags = [f"--env-file={name}" for name in case.env_files]
        result = subprocess.run(
            [*compose, "--project-name=app", *flags, "config", "--format=json"],
            cwd=Path(directory, case.directory),
            env={"PATH": os.environ["PATH"], "HOME": str(Path.home())} | case.environment,
            capture_output=True,
            check=False,
        )
    return facts(json.loads(result.stdout)["services"]["a"]) if result.returncode == 0 else None


def main(compose: list[str]) -> None:
    random, count = Random(int(os.environ.get("SEED", "1"))), int(os.environ.get("COUNT", "25"))
    version = subprocess.run([*compose, "version"], capture_output=True, check=True, text=True).stdout
    print(json.dumps(os.environ.get("COMPOSE_VERSION", version.strip())))
    generated = [make(random) for make in (env_file, variables, merge, merge) for _ in range(count)]
    for case in [*searches(), *generated]:
        found = answer(compose, case)
        # Compose also accepts a variable without a name, which no engine does.
        if found is not None and not any(fact.startswith("env =") for fact in found):
            print(json.dumps({key: value for key, value in asdict(case).items() if value} | {"facts": found}))


if __name__ == "__main__":
    main(sys.argv[1:] or ["docker", "compose"])
