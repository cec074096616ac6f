#!/usr/bin/python3
"""The calls of tools that work with Docker Swarm, on the manager of three nodes. Only Prometheus is the real program."""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import subprocess
import time
import unittest
import urllib.parse

SOCKET = os.environ["DOCKER_HOST"].removeprefix("unix://")
EVERY_FIELD = pathlib.Path(__file__).parents[4] / "compat/docker-api/src/spec/every-field.json"
PORT_LABEL = "traefik.http.services.web.loadbalancer.server.port"

STACK = f"""
version: "3.8"
services:
  web:
    image: busybox
    command: sh -c 'hostname >index.html; echo visits 1 >metrics; httpd -f -p 8000'
    ports: ["8000:8000"]
    deploy: {{replicas: 3, labels: ["{PORT_LABEL}=8000"]}}
  proxy:
    image: busybox
    command: sleep 600
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    deploy: {{placement: {{constraints: [node.role == manager]}}}}
"""


class Tools(unittest.TestCase):
    maxDiff = None

    @classmethod
    def setUpClass(cls):
        pathlib.Path("shop.yaml").write_text(STACK)
        shell("docker stack deploy --with-registry-auth --resolve-image never -c shop.yaml shop")
        soon(lambda: len(running("shop_web") + running("shop_proxy")) == 4)

    def test_traefik_reaches_every_task_at_its_own_address(self):
        # The engine answers these two calls, and new engines refuse version 1.24.
        oldest = max("1.24", get("/version")["MinAPIVersion"])
        self.assertGreater(get(f"/v{oldest}/version")["ApiVersion"], "1.29")
        networks = {one["Id"]: one["Name"] for one in get(f"/v{oldest}/networks", scope="swarm")}
        [service] = [one for one in get("/v1.24/services") if PORT_LABEL in one["Spec"]["Labels"]]
        proxy, port = container(running("shop_proxy")[0]), service["Spec"]["Labels"][PORT_LABEL]

        def ask(address):
            return soon(lambda: shell(f"docker exec {proxy} wget -qO- http://{address.split('/')[0]}:{port} || true"))

        tasks = running(service["ID"])
        self.assertEqual(len({get(f"/v1.24/nodes/{task['NodeID']}")["Status"]["Addr"] for task in tasks}), 3)
        for task in tasks:
            [attachment] = task["NetworksAttachments"]
            self.assertEqual(networks[attachment["Network"]["ID"]], "shop_default")
            self.assertEqual(ask(attachment["Addresses"][0]), container(task))
        # With `lbswarm`, Traefik uses the address of the service.
        [virtual] = [one for one in service["Endpoint"]["VirtualIPs"] if networks[one["NetworkID"]] == "shop_default"]
        self.assertIn(ask(virtual["Addr"]), map(container, tasks))

    def test_portainer_lists_everything_and_keeps_swarmlets_own_fields(self):
        swarm = get("/info")["Swarm"]
        self.assertTrue(swarm["ControlAvailable"] and get(f"/nodes/{swarm['NodeID']}")["ManagerStatus"]["Leader"])
        for path in ["/version", "/services", "/nodes", "/images/json", "/volumes", "/networks", "/containers/json?all=1"]:
            self.assertTrue(get(path), path)
        [proxy] = get("/containers/json", label="com.docker.swarm.service.name=shop_proxy")
        self.assertEqual(get(f"/containers/{proxy['Id']}/json")["Config"]["Labels"]["com.docker.stack.namespace"], "shop")
        self.assertIn(b"No such container", call("GET", "/containers/nothing/json").read())

        shell("$SWARMLET service create -d --name own --no-resolve-image -p 81:80 --check-http /health --shm-size 8M --drain-timeout 3s whoami")
        [task], service = soon(lambda: running("own")), get("/services/own")
        sent = {key: service["Spec"].get(key, {}) for key in ["Name", "TaskTemplate", "Mode", "UpdateConfig", "EndpointSpec"]}
        [before] = json.loads(shell("$SWARMLET service inspect own"))
        update(service, sent | {"Networks": [], "Labels": {"a": "b"}})
        shell("docker service scale -d own=1")
        [after] = json.loads(shell("$SWARMLET service inspect own"))
        # As in Docker, an empty UpdateConfig sets the parallelism to zero.
        before["Spec"]["UpdateConfig"]["Parallelism"] = 0
        self.assertEqual(after["Spec"], before["Spec"] | {"Labels": {"a": "b"}})
        self.assertEqual([one["ID"] for one in running("own")], [task["ID"]])

    def test_swarm_cronjob_runs_a_service_again_and_again(self):
        with call("GET", "/events" + filters(type="service")) as events:
            shell("docker service create -d --name cron --no-resolve-image --replicas 0 --restart-condition none "
                  "--label swarm.cronjob.enable=true busybox echo ran")
            event = next(one for one in map(json.loads, events) if one["Actor"]["Attributes"]["name"] == "cron")
        self.assertEqual(event["Action"], "create")

        def ended():
            return [task["Status"]["State"] for task in get("/tasks", service="cron") if task["DesiredState"] == "shutdown"]

        for run in [1, 2, 3]:
            [service] = get("/services", label="swarm.cronjob.enable")
            service["Spec"]["TaskTemplate"]["ForceUpdate"] = service["Version"]["Index"]
            update(service, service["Spec"] | {"Mode": {"Replicated": {"Replicas": 1}}})
            soon(lambda run=run: ended() == ["complete"] * run and get("/services/cron")["UpdateStatus"]["State"] == "completed")
        self.assertEqual(shell("docker service logs --raw cron").split(), ["ran"] * 3)

    def test_shepherd_sees_whether_an_image_has_changed(self):
        shell("docker service create -d --name herd --no-resolve-image --update-monitor 1ms busybox sleep 600")
        soon(lambda: running("herd"))
        for previous in ["busybox:latest", "alpine:latest"]:
            shell("docker service update --detach=false --no-resolve-image --image alpine herd")
            soon(lambda: get("/services/herd").get("UpdateStatus", {}).get("State") != "updating")
            self.assertEqual(shell("docker service inspect herd -f {{.PreviousSpec.TaskTemplate.ContainerSpec.Image}}"), previous)

    def test_prometheus_discovers_and_scrapes(self):
        jobs = [{"job_name": role, "dockerswarm_sd_configs": [{"host": f"unix://{SOCKET}", "role": role, "port": 2378}],
                 "relabel_configs": [{"source_labels": ["__meta_dockerswarm_service_name"], "regex": "shop_web|", "action": "keep"}]}
                for role in ["nodes", "services", "tasks"]]
        pathlib.Path("prometheus.yml").write_text(json.dumps({"global": {"scrape_interval": "2s"}, "scrape_configs": jobs}))
        # In the stack's network, as a container would be.
        pid = get(f"/containers/{container(running('shop_proxy')[0])}/json")["State"]["Pid"]
        inside = f"nsenter --net --target {pid}"
        server = subprocess.Popen(f"{inside} prometheus --config.file prometheus.yml --storage.tsdb.path data --log.level warn".split())
        self.addCleanup(server.wait)
        self.addCleanup(server.kill)

        def scraped():
            jq = "jq -r '.data.activeTargets[] | select(.health == \"up\") | .labels.job'"
            return sorted(shell(f"{inside} curl -sf --noproxy '*' 127.0.0.1:9090/api/v1/targets | {jq}").split())

        soon(lambda: scraped() == ["nodes"] * 3 + ["services"] * 2 + ["tasks"] * 3, scraped)

    def test_every_field_comes_back_and_no_task_restarts(self):
        spec = json.loads(EVERY_FIELD.read_text())
        task = spec["TaskTemplate"]
        task["Networks"][0]["Target"] = get("/networks/shop_default")["Id"]
        task["ContainerSpec"]["Secrets"][0]["SecretID"] = shell("echo s | docker secret create s -")
        task["ContainerSpec"]["Configs"][0]["ConfigID"] = shell("echo c | docker config create c -")
        # These would need a GPU, a certain processor, Docker 26, and a plugin.
        del task["Resources"]["Reservations"]["GenericResources"], task["Placement"]["Platforms"]
        del task["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["Subpath"]
        task["ContainerSpec"]["Mounts"][0]["VolumeOptions"]["DriverConfig"]["Name"] = "local"
        succeeded(call("POST", "/services/create", spec))
        soon(lambda: len(running("all")) == 2, lambda: shell("docker service ps --no-trunc all"))
        for path in ["/services/all", "/services/all?insertDefaults=true"]:
            service = get(path)
            self.assertEqual(service["Spec"], spec)
            update(service, spec)
        self.assertNotIn("UpdateStatus", get("/services/all"))
        self.assertEqual(len(get("/tasks", service="all", **{"_up-to-date": "true"})), 2)
        self.assertIn(b"out of sequence", call("POST", "/services/all/update?version=1", spec).read())

    def test_hostile_clients_hold_up_nobody(self):
        shell("docker service create -d --name loud --no-resolve-image busybox sh -c 'yes $(seq 900) | head -3000; sleep 600'")
        soon(lambda: running("loud"))
        head = b" HTTP/1.1\r\nHost: docker\r\n"
        stalled = [b"", b"GET /serv", b"\xff" * 999, b"POST /services/create" + head + b"Content-Length: 999\r\n\r\n{"] * 50
        unread = [b"GET /services/loud/logs?stdout=1&follow=1" + head + b"\r\n"] * 70 + [(b"GET /tasks" + head + b"\r\n") * 200] * 4
        with contextlib.ExitStack() as clients:
            for request in stalled + unread:
                clients.enter_context(connect()).sendall(request)
            soon(lambda: shell("docker service logs --raw loud | wc -l") == "3000")
            shell("docker service scale -d loud=3")
            soon(lambda: len(running("loud")) == 3)

    def test_versions_outside_the_range_are_refused(self):
        for version, words in [("1.23", "too old"), ("9.99", "too new")]:
            response = call("GET", f"/v{version}/services")
            self.assertEqual(response.status, 400)
            self.assertIn(words, json.load(response)["message"])

    def test_past_events_and_the_log_of_one_task_can_be_read(self):
        since = int(time.time()) - 1
        shell("docker service create -d --no-resolve-image --name past busybox sh -c 'echo hello; sleep 600'")
        [task] = soon(lambda: running("past"))
        soon(lambda: shell(f"docker service logs --raw {task['ID']}") == "hello")
        shell("docker service scale -d past=0 && docker service rm past && docker volume create past")
        lines = shell(f"docker events --since {since} --until {int(time.time()) + 2} --format '{{{{json .}}}}'").splitlines()
        events = [json.loads(line) for line in lines]
        self.assertIn(("volume", "create"), [(one["Type"], one["Action"]) for one in events])
        own = [one for one in events if one["Type"] == "service" and one["Actor"]["Attributes"]["name"] == "past"]
        self.assertEqual([own[0]["Action"], own[-1]["Action"]], ["create", "remove"])
        self.assertIn({"name": "past", "replicas.old": "1", "replicas.new": "0"}, [one["Actor"]["Attributes"] for one in own])

    def test_a_prune_removes_only_unused_networks(self):
        shell("docker network create --driver overlay unused")
        self.assertIn("unused", shell("docker network prune --force"))
        names = [one["Name"] for one in get("/networks", scope="swarm")]
        self.assertEqual(["shop_default" in names, "unused" in names], [True, False])

    def test_logs_follow_and_a_stack_can_be_removed_with_waiting(self):
        shell("echo '{version: \"3.8\", services: {a: {image: busybox, command: watch -tn1 echo tick}}}' |"
              "docker stack deploy --resolve-image never -c - brief")
        self.assertEqual(shell("docker service logs --follow brief_a | grep -cm2 tick"), "2")
        shell("docker stack rm brief" + " --detach=false" * ("--detach" in shell("docker stack rm --help")))
        self.assertEqual(get("/networks", label="com.docker.stack.namespace=brief"), [])


def connect():
    client = socket.socket(socket.AF_UNIX)
    client.connect(SOCKET)
    client.settimeout(60)
    return client


def call(method, path, body=None):
    connection = http.client.HTTPConnection("docker")
    connection.sock = connect()
    connection.request(method, path, body and json.dumps(body), {"Content-Type": "application/json", "Connection": "close"})
    return connection.getresponse()


def succeeded(response):
    answer = json.load(response)
    assert response.status < 300, answer
    return answer


def filters(**wanted):
    return "?filters=" + urllib.parse.quote(json.dumps({key: {value: True} for key, value in wanted.items()})) if wanted else ""


def get(path, **wanted):
    return succeeded(call("GET", path + filters(**wanted)))


def update(service, spec):
    succeeded(call("POST", f"/services/{service['ID']}/update?version={service['Version']['Index']}", spec))


def running(service):
    return [task for task in get("/tasks", service=service, **{"desired-state": "running"}) if task["Status"]["State"] == "running"]


def container(task):
    return task["Status"]["ContainerStatus"]["ContainerID"][:12]


def shell(command):
    return subprocess.check_output(command, shell=True, text=True, timeout=60).strip()


def soon(check, explain=lambda: ""):
    end = time.monotonic() + 60
    while not (result := check()):
        assert time.monotonic() < end, explain()
        time.sleep(0.2)
    return result


unittest.main(verbosity=2)
