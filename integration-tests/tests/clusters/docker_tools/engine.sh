#!/bin/bash
# Calls that a worker passes on to its engine.
set -eux

docker node ls 2>&1 | grep 'This node is not a swarm manager'
head -c 8M /dev/urandom >data
sum=$(md5sum <data)

# md5sum answers only after its input has ended, so the connection must close in one direction.
[ "$(docker run --rm -i busybox md5sum <data)" = "$sum" ]
docker run --detach --name box busybox sleep 600
[ "$(docker exec -i box md5sum <data)" = "$sum" ]
[ "$(docker exec box sh -c 'exit 7' || echo $?)" = 7 ]
script -qec 'docker exec -it box tty' /dev/null | grep /dev/pts

docker cp data box:/data
docker cp box:/data copy
cmp data copy

printf 'FROM busybox\nCOPY data /\nRUN md5sum </data >/sum\n' >Dockerfile
build() {
    "$1" build --no-cache --network none --tag built .
    [ "$(docker run --rm built cat /sum)" = "$sum" ]
    docker image rm built
}
DOCKER_BUILDKIT=0 build docker
# Since version 23, a client has BuildKit only with a plugin.
for client in $(type -ap docker); do
    if DOCKER_BUILDKIT=1 "$client" build --help | grep -e --progress; then
        DOCKER_BUILDKIT=1 build "$client"
        exit
    fi
done
echo "no docker command has BuildKit: install the package docker-buildx" >&2
exit 1
