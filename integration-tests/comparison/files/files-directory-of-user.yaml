# A directory keeps its owner and its empty subdirectories.
#
# before: mkdir -p data/cache/empty filled/empty && echo one >filled/file && chown -R 1000:1000 data filled
services:
  app:
    image: probe
    user: "1000"
    volumes: ["./data:/data", "./filled:/filled"]
    command:
      - find /data /filled | sort
      - touch /data/new /data/cache/empty/new /filled/new /filled/empty/new
      - echo two >>/filled/file && cat /filled/file
