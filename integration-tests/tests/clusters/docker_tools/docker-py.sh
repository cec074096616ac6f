#!/bin/bash
# Runs docker-py's own tests of Swarm, unchanged. `install-prerequisites` downloads them.
set -euo pipefail

DOCKER_TEST_API_VERSION=$(docker version --format '{{.Server.APIVersion}}')
export DOCKER_TEST_API_VERSION
cd /var/cache/swarmlet-tests/docker/source
exec ../bin/python -B -m pytest -p no:cacheprovider --quiet --tb=line -rfEp --disable-warnings \
    tests/integration/{api_{swarm,service,secret,config},models_{services,swarm,nodes}}_test.py 2>&1
