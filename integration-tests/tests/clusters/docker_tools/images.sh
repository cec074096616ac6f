#!/bin/bash
# Imports an image with a shell, under the names that docker-py's tests use.
set -euo pipefail

mkdir bin
cp "$(command -v busybox)" bin/
for name in $(busybox --list | grep -vx busybox); do ln -s busybox "bin/$name"; done
printf 'FROM scratch\nCOPY bin /bin\nSTOPSIGNAL SIGKILL\nCMD ["sh"]\n' >Dockerfile
DOCKER_BUILDKIT=0 docker build --tag busybox --tag alpine --tag alpine:3.10 .
