#!/bin/bash
# Compares `swarmlet` with each real Docker client: the flags in its help, and what templates print for the same cluster.
set -euo pipefail
failures=0
fail() { echo "$*" >&2; failures=$((failures + 1)); }

# `--version` ends a valid command line before it has any effect.
accepts() {
    local said
    said=$("$SWARMLET" "$@" --version 2>&1) || [[ $said != *'unexpected argument'* ]] || fail "swarmlet $*: $said"
}

compare_flags() {
    local group command short long value
    for group in service stack node network secret config; do
        for command in $("$1" "$group" --help | sed -n '/^Commands:/,/^$/s/^  \([a-z]*\) .*/\1/p'); do
            if ! "$SWARMLET" "$group" "$command" --help >/dev/null 2>advice; then
                grep -q '; use `swarmlet ' advice || fail "$group $command: $(cat advice)"
                continue
            fi
            while IFS='|' read -r short long value; do
                accepts "$group" "$command" "$long" ${value:+1}
                [ -z "$short" ] || accepts "$group" "$command" "$short" ${value:+1}
                echo "$group $command $long" >>flags
            done < <("$1" "$group" "$command" --help | sed -En 's/^ {2}(-[a-zA-Z])?,? {1,4}(--[a-z0-9-]+)( [a-zA-Z-]+)?.*/\1|\2|\3/p')
        done
    done
}

for client in $(type -ap docker); do compare_flags "$client"; done
[ "$(sort -u flags | wc -l)" -gt 180 ] || fail "too few flags: $(sort -u flags | wc -l)"

echo text | "$SWARMLET" config create --label team=a page - >/dev/null
echo text | "$SWARMLET" secret create --label team=a key - >/dev/null
cat >compose.yaml <<'END'
name: shop
services:
  db: {image: whoami, volumes: ["data:/data"]}
  web:
    image: whoami
    ports: ["8080:80"]
    environment: {A: "1"}
    secrets: [key]
    deploy: {replicas: 2, labels: {team: a}}
  agent: {image: whoami, deploy: {mode: global}}
volumes: {data: {}}
secrets: {key: {external: true}}
END
"$SWARMLET" stack deploy --quiet --resolve-image never shop

tasks() { "$SWARMLET" service ps --quiet --filter desired-state=running "$@" | sort; }
before=$(tasks web db)
! "$SWARMLET" service restart --quiet web misspelt 2>/dev/null || fail "a misspelt service has restarted"
[ "$(tasks web db)" = "$before" ] || fail "a restart with a misspelt name has replaced tasks"
"$SWARMLET" service restart --quiet web db
[ "$(sort -u <(echo "$before") <(tasks web db) | wc -l)" = 6 ] || fail "a task has not restarted"

[ "$("$SWARMLET" volume inspect -f '{{.Name}}' data)" = shop_data ] || fail "the volume has no short name"
said=$("$SWARMLET" service scale --detach db=2 2>&1)
[[ $said == *'share the local volume shop_data, so they all run on one host'* ]] || fail "scale says: $said"
"$SWARMLET" service scale db=1

while read -r line; do
    eval "set -- $line"
    ours=$("$SWARMLET" "$@" 2>&1) || fail "swarmlet $line: $ours"
    theirs=$(docker "$@")
    [ "$ours" = "$theirs" ] || fail "$line: swarmlet prints [$ours], and Docker [$theirs]"
done <<'END'
service ls --filter '' --format '{{.ID}} {{.Name}} {{.Mode}} {{.Replicas}} {{.Ports}}'
service ls --filter label=team=a --format 'table {{.Name}}\t{{upper .Mode}}\t{{truncate .Replicas 1}}'
service ps shop_web -f desired-state=running --no-trunc --format '{{.Name}}.{{.ID}} {{.Node}} {{.DesiredState}} [{{.Error}}]'
service ps shop_web -f desired-state=Running --no-resolve --format '{{.Name}} {{.Node}}'
service inspect -f '{{.ID}} {{.Version.Index}} {{.Spec.Name}} [{{index .Spec.Labels "none"}}] {{.Spec.Labels.team}}' shop_web shop_agent
service inspect -f '{{if .UpdateStatus}}{{.UpdateStatus.State}}{{else}}deployed{{end}}' shop_web shop_agent
service inspect -f '{{if .Spec.Mode.Global}}global{{else}}{{.Spec.Mode.Replicated.Replicas}}{{end}} {{json .Spec.Mode}}' shop_web shop_agent
service inspect -f '{{with .Spec.TaskTemplate.ContainerSpec}}{{.Env}} [{{.User}}] {{.ReadOnly}} {{range .Secrets}}{{.SecretName}} {{.File.Name}}{{end}}{{end}}' shop_web shop_agent
service inspect -f '{{range .Endpoint.Ports}}{{printf "%d:%d/%s" .PublishedPort .TargetPort .Protocol}}{{end}} {{.Spec.UpdateConfig.Order}}' shop_web shop_agent
service inspect -f '{{.CreatedAt}} {{.Spec.UpdateConfig.Monitor}} {{.Spec.TaskTemplate.ContainerSpec.StopGracePeriod}}' shop_web
service ps shop_web --format 'table {{.Name}}\t{{.DesiredState}}'
inspect -f '{{.ID}} {{.Spec.Name}} {{range .Endpoint.Ports}}{{.PublishedPort}}{{end}}' shop_web
inspect --type task -f '{{.Slot}} {{.NodeID}} {{.Status.State}} [{{.Status.Err}}] {{.Status.ContainerStatus.ContainerID}}' $(tasks web)
service ls --quiet --format '{{.Name}}'
stack ls --format 'table {{.Name}}\t{{.Services}}'
stack services -f name=shop_w --format '{{.Name}} {{.Replicas}}' shop
stack ps -f name=shop_agent -f node=host2 --format '{{.Name}} {{.Node}}' shop
node ls -f role=worker --format 'table {{.ID}}\t{{.Hostname}}\t{{.Self}}\t{{.Status}}\t{{.ManagerStatus}}\t{{.TLSStatus}}'
node inspect -f '{{.Description.Hostname}} {{.Status.Addr}} {{.Spec.Role}} {{json .Spec.Labels}} {{if .ManagerStatus}}{{.ManagerStatus.Leader}}{{end}}' self host2
network ls -f driver=overlay -f name=shop --format 'table {{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.Scope}}\t{{.Labels}}'
network inspect -f '{{.Id}} {{.Name}} {{.Internal}} {{(index .IPAM.Config 0).Subnet}}' shop_default
secret ls --format '{{.ID}} {{.Name}} {{.Label "team"}}'
secret inspect -f '{{.Spec.Name}} {{json .Spec.Labels}}' key
config inspect -f '{{printf "%s" .Spec.Data}}' page
config inspect -f '{{json .Spec.Data}} {{printf "%s" .Spec.Data}}' page
node inspect -f '{{len .Spec.Labels}} {{.Spec.Labels}} {{.Spec.Labels.none}}' host2
service inspect -f '{{.CreatedAt.Unix}} {{.CreatedAt.Format "Jan _2 15:04"}} {{json .CreatedAt}} {{.CreatedAt}} {{printf "%v %[1]d" .Spec.UpdateConfig.Monitor}}' shop_web
info --format '{{range .Swarm.RemoteManagers}}{{.NodeID}} {{.Addr}} {{end}}'
info --format '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}} {{.Swarm.NodeID}} {{.Swarm.NodeAddr}} {{.Swarm.Nodes}} {{.Swarm.Managers}}'
END
exit $((failures > 0))
