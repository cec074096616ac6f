# A missing directory with `:ro` is empty.
#
# warning: does not exist, so the container gets an empty directory
services:
  app: {image: probe, volumes: ["./plugins:/plugins:ro"], command: [ls -A /plugins, fails touch /plugins/new]}
