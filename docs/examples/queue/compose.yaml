name: queue

services:
  redis:
    image: redis:7
    pull_policy: missing    # a new image under this tag does not restart the database
    command: redis-server --appendonly yes --dir /data --protected-mode no
    volumes: ["data:/data"]
    healthcheck: {test: redis-cli -e ping, interval: 2s}

  worker:
    image: redis:7
    command: sh /worker.sh
    volumes: ["./worker.sh:/worker.sh:ro"]
    depends_on:
      redis: {condition: service_healthy}
    # Adds workers while they use more than 60 % of their reserved CPU.
    x-autoscale: 2..10
    x-autoscale-cpu: 60
    deploy:
      resources:
        reservations: {cpus: "0.1"}

networks:
  default:
    internal: true

volumes:
  data:
    # A backup copies the files, and stops Redis meanwhile.
    x-backup: true
