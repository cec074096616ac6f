#!/bin/bash
# Types Docker's commands on a swarm of two nodes, and prints what they say without ids and times.
set -uo pipefail
. "$(dirname "$0")/soon.sh"

# type_in STATUS COMMAND
type_in() {
    printf '\n$ docker %s\n' "$2"
    eval "timeout 90 docker $2" >said 2>&1
    [ $? = "$1" ] || { cat said && echo "expected the status $1: $2" >&2 && exit 1; }
    # The last two lines hide known differences in the words of errors, and a race in Docker Swarm: two tasks that stop
    # together both remove their network, and one of them fails.
    sed -E 's/\b[a-z0-9]{25}\b/ID/g; s/^[a-z0-9]{12}\b/ID/; s/\.[a-z0-9]{12}@/.ID@/
        s/([0-9]+|[Ll]ess than a|[Aa]bout a) (second|minute)s? ago/TIME/g
        s/20[0-9-]{8}[T ][0-9:.]+(Z| \+0000 utc)/TIME/g; s/"Index": [0-9]+/"Index": N/; s/[ \t]+/ /g; s/ $//
        s/rpc error: code = \w+ desc = //; s/Invalid filter/invalid filter/; s/ as an ingress port//; s/(be removed): run .*/\1/
        s/Failed TIME "error while removing network.*/Shutdown TIME/' said
}
ok() { type_in 0 "$1"; }
fails() { type_in 1 "$1"; }
# The progress before the last line depends on timing.
attached() { ok "$1 | tail -1"; }
runs() { soon "docker service ps $1 -f desired-state=running --format '{{.CurrentState}}' | grep -c Running | grep -x $2"; }

soon 'docker node ls | grep -c Ready | grep -x 2'
worker=$(docker node ls --filter role=worker --format '{{.Hostname}}')
ok 'node ls'
ok 'node ls --quiet --filter role=manager'
ok "node update --label-add zone=b --availability drain $worker"
ok 'node ls --filter node.label=zone=b --format "{{.Hostname}} {{.Availability}} {{.TLSStatus}}"'
ok "node inspect $worker self --format '{{json .Spec}} {{json .Description.Platform}} {{.Status.Addr}} {{json .ManagerStatus}}'"
# shellcheck disable=SC2016 # The dollar sign is for sed.
ok 'node inspect --pretty self | sed /^Plugins\\\|^Engine/,\$d'
ok 'info --format "{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}} {{.Swarm.Nodes}} {{.Swarm.Managers}}"'
fails 'node inspect nobody'
fails 'node ls --filter colour=red'

echo content >file
for kind in secret config; do
    ok "$kind create --label a=1 one file"
    ok "$kind create two - <file"
    fails "$kind create one file 2>&1 | grep -o 'one already exists'"
    ok "$kind ls"
    ok "$kind ls --quiet --filter label=a=1"
    ok "$kind inspect one | jq --sort-keys ."
    ok "$kind inspect --pretty one"
    ok "$kind rm two"
    fails "$kind rm two"
done

ok 'network create --driver overlay --subnet 10.77.0.0/24 front'
ok 'network ls --filter name=front'
fails 'network create front'
attached "service create --name web --no-resolve-image --replicas 2 --publish 17080:80 --network front --env A=1 --label tier=web \
    --secret one --config source=one,target=/one --mount type=tmpfs,target=/tmp --limit-memory 64M --reserve-cpu 0.1 \
    --constraint node.role==manager --restart-delay 1s --update-monitor 1s --rollback-monitor 1s --update-parallelism 2 \
    busybox sh -c 'cat /run/secrets/one; cat /one >&2; sleep 600'"
ok 'service ls'
ok 'service ps web'
ok 'node ps'
ok 'service inspect --pretty web'
ok 'service inspect web --format "{{json .Spec}} {{json .Endpoint.Ports}}"'
ok 'service logs web 2>&1 | sort'
ok 'service logs --raw --timestamps --since 10m web 2>/dev/null'
ok 'service logs --no-task-ids --tail 1 web 2>&1 | sort'
attached 'service update --no-resolve-image --image alpine --env-add B=2 web'
soon 'docker service inspect web --format {{.UpdateStatus.State}} | grep completed'
ok 'service ps web'
ok 'service inspect web --format "{{json .PreviousSpec.TaskTemplate.ContainerSpec.Env}} {{.UpdateStatus.Message}}"'
attached 'service rollback web'
soon 'docker service inspect web --format {{.UpdateStatus.State}} | grep rollback_completed'
attached 'service scale web=3'
ok 'service ps web --filter desired-state=running --no-trunc'
ok 'service update --detach --label-rm tier --label-add a=b web'
ok 'service rollback --detach web'
attached 'service update --force --publish-add 17082:81 --secret-rm one --secret-add source=one,target=key --network-rm front web'
ok 'service inspect web --format "{{json .Spec}} {{json .Endpoint.Ports}}"'
ok 'service scale --detach web=1'
runs web 1
attached 'service create --name job --no-resolve-image --mode replicated-job --replicas 2 busybox true'
attached 'service create --name once --no-resolve-image --mode global-job busybox true'
ok 'service create --detach --name each --no-resolve-image --mode global busybox sleep 600'
runs each 1
soon 'docker service ls -f name=web | grep " 1/1"'
ok 'service ls'
ok 'service ls --quiet --filter mode=global'
ok 'service ps each'
fails 'service scale each=2'
fails 'service create --detach --name web --no-resolve-image busybox'
fails 'service create --detach --name twin --no-resolve-image --publish 17080:80 busybox'
fails 'service ps nothing'
fails 'secret rm one'
ok 'service rm web job once each'
fails 'service rm web'

cat >shop.yaml <<END
version: "3.8"
services:
  web:
    image: busybox
    command: sleep 600
    ports: ["17081:80"]
    secrets: [key]
    deploy: {replicas: 2}
  db:
    image: busybox
    command: sleep 600
    configs: [settings]
    volumes: ["data:/data"]
secrets: {key: {file: ./file}}
configs: {settings: {file: ./file}}
volumes: {data: {}}
END
deploy='stack deploy --resolve-image never --prune --compose-file shop.yaml shop'
ok "$deploy | sort"
runs 'shop_web shop_db' 3
ok "$deploy | sort"
# Clients before version 26 cannot wait for a stack.
wait_flag=$(docker stack rm --help | grep -o -- --detach | sed 's/$/=false/')
ok "$deploy $wait_flag >/dev/null"
ok 'stack ls'
ok 'stack services shop'
ok 'stack ps shop'
ok 'stack rm shop'
fails 'stack ps nothing'

ok "node promote $worker"
soon 'docker node ls | grep Reachable'
ok "node demote $worker"
soon "docker node inspect $worker --format {{.ManagerStatus}} | grep nil"
soon 'docker node ls | grep -c Ready | grep -x 2'
fails "node rm $worker"
ok "node rm --force $worker"
ok 'node ls'
