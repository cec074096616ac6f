# shellcheck shell=bash disable=SC2153
# What the cases of cases.rs call. commands.rs sets the variables in capitals.
set -euo pipefail
cd "$FILES"

swarmlet() { "$PROGRAM" "$@"; }
# Docker's command line, for the worker's engine and for swarmlet's API.
worker() { docker -H "unix://$WORKER_ENGINE" "$@"; }
api() { docker -H "unix://$API" "$@"; }
remote() { docker -H "ssh://root@$1" "${@:2}"; }
ten_times() { for _ in {1..10}; do "$@" >/dev/null; done; }
# A pipe, because a program may skip its work for /dev/null.
discard() { cat >/dev/null; }

# The service and the container `box` run on the worker, and so do two servers for datagrams.
set_up() {
    local on_worker=(service create --quiet --no-resolve-image --constraint node.hostname==host2)
    local serve=(servers busybox httpd -f -p 80 -h /data)
    swarmlet "${on_worker[@]}" --detach --name sink -p 53:80/udp sink
    swarmlet "${on_worker[@]}" --name box --stop-grace-period 0s --mount source=data,target=/data "${serve[@]}"
    worker run --detach --name box -p 8080:80 -v data:/data "${serve[@]}"
    worker network create names
    worker run --detach -p 54:80/udp sink
    swarmlet cluster backup-key >key
    age-keygen -y key >recipient
}

# SIZE megabytes of random bytes, here and in the volume `data`.
make_file() {
    head -c "${SIZE}000000" /dev/urandom | tee file >"$VOLUMES/data/_data/file"
}

# A volume of the worker with SIZE megabytes: two thirds are one file of random bytes, the rest are 40 text files for each.
make_volume() {
    swarmlet service create --quiet --no-resolve-image --constraint node.hostname==host2 --name "$1" --stop-grace-period 0s \
        --update-monitor 100ms --mount "source=$1,target=/data" servers busybox sleep 1d
    swarmlet service update --quiet --constraint-rm node.hostname==host2 "$1"
    head -c $((SIZE * 666666)) /dev/urandom >"$VOLUMES/$1/_data/random"
    head -c $((SIZE * 250000)) /dev/urandom | base64 | (cd "$VOLUMES/$1/_data" && split -a 4 -b 8400)
    # swarmlet waits for files that have just changed, or copies them twice.
    sleep 2
}

delete_volume() {
    local node
    for node in host2 host3; do swarmlet volume rm --node $node "$1" || true; done
}

remove_volume() {
    swarmlet service rm "$1"
    sleep 2
    delete_volume "$1"
}

pack() { tar -cf - -C "$VOLUMES/$1/_data" . | zstd -q | age -R recipient >plain.age && sync plain.age; }
unpack() { age -d -i key plain.age | zstd -qd; }

# A new image of SIZE megabytes, half of which are text.
make_image() {
    mkdir -p image
    head -c $((SIZE * 500000)) /dev/urandom >image/random
    head -c $((SIZE * 375000)) /dev/urandom | base64 >image/text
    docker rmi pushed || true
    worker rmi pushed || true
    tar -cf - -C image . | docker import - pushed
}

# A stack of SIZE services without tasks, in seven layers. Each depends on up to 20 of the layer before.
write_stack() {
    local service width=$(((SIZE + 6) / 7))
    echo "version: '3.8'"
    echo "services:"
    for ((service = 0; service < SIZE; service++)); do
        local last=$((service / width * width - 1))
        local first=$((last < 0 ? 0 : last + 1 - (width < 20 ? width : 20)))
        echo "  s$service: {image: servers, command: [busybox, sleep, 1d], deploy: {replicas: 0, endpoint_mode: dnsrr},"
        echo "    depends_on: [$(seq -s, -f s%g "$first" "$last")]}"
    done
} >many.yaml
deploy_own() { swarmlet stack deploy --quiet --no-resolve-image -c many.yaml many; }
deploy_peer() { docker stack deploy --resolve-image never -c many.yaml many; }
make_stack() { write_stack && deploy_own && deploy_peer; }

remove_stack() {
    swarmlet stack rm --yes many || true
    docker stack rm many || true
    while docker network inspect many_default >/dev/null; do sleep 0.2; done
} 2>/dev/null

# A service that has written SIZE lines, in both clusters.
make_log() {
    local program
    for program in swarmlet docker; do
        $program service create --quiet --no-resolve-image --constraint node.hostname==host2 --name talker --stop-grace-period 0s \
            servers sh -c "busybox seq $SIZE | busybox sed 's/^/GET index.html 200 /'; busybox sleep 1d"
    done
}

# Runs a command until `stop_background`, and waits for its port.
background() {
    "${@:2}" >"background-$1.log" 2>&1 </dev/null &
    echo $! >>background
    until ss -Hltun "sport = :$1" | grep -q .; do kill -0 $! && sleep 0.05; done
}
stop_background() { xargs kill <background && rm background && sleep 1; }

start_udp_proxy() {
    echo "load_module ${NGINX#* }; user root; daemon off; master_process off; pid $FILES/pid; error_log stderr; events {}
        stream { server { listen 54 udp reuseport; proxy_pass $WORKER:54; } }" >udp.conf
    background 54 "${NGINX% *}" -c "$FILES/udp.conf"
}
datagrams() { "$BENCH" traffic datagrams --target "$MANAGER:$1" --clients "$SIZE" --count 20000; }

# Sends a volume's files to this host as plainly as possible.
copy_with_tar() {
    background 7000 socat -u TCP-LISTEN:7000,reuseaddr 'EXEC:tar -xBf - -C copy,nofork'
    nsenter --net="$WORKER_NETWORK" bash -c "tar -cf - -C '$VOLUMES/$1/_data' . >/dev/tcp/$MANAGER/7000"
    wait && rm background && sync -f copy
}
