# Compose creates a missing absolute path. A task that moves must not start with an empty directory.
#
# flags: --wait-timeout 10s
# differs: host: deployment => failed
# warning: must exist on the host of each task
# manual: a bind mount of an absolute path, except standard paths
services:
  app: {image: probe, volumes: ["${OUTSIDE}/missing:/data"], entrypoint: [sh, -c, "echo probe ended; exec sleep 3600"]}
