# A service starts after one that is healthy, and after one that has completed.
services:
  db:
    image: probe
    command: [sleep 2, serve db]
    healthcheck: {test: [CMD, wget, -q, -O, "-", "http://127.0.0.1/"], interval: 1s, retries: 60}
  migrate:
    image: probe
    environment: {ONCE: "1"}
    volumes: ["data:/data"]
    command: [get db, sleep 1, echo migrated >/data/file]
    depends_on: {db: {condition: service_healthy}}
  web:
    image: probe
    volumes: ["data:/data"]
    command: [cat /data/file, get db]
    depends_on: {migrate: {condition: service_completed_successfully}}
volumes: {data: {}}
