name: blog

services:
  database:
    # WARNING: container blog waits for this container, so blog is imported as a sidecar. This
    # service has the ports and the replicas of the whole ECS task
    image: mariadb
    healthcheck:
      disable: true
    stop_grace_period: 2m
    volumes:
      - data:/var/lib/mysql
    hostname: blog
    extra_hosts: [database=127.0.0.1, mysql=127.0.0.1]
    ports: ["80", "5353:53/udp"]
    deploy:
      resources:
        limits:
          memory: 1G
        reservations:
          memory: 1G

  blog:
    # WARNING: [0].linuxParameters.swappiness is not imported: 0
    image: wordpress
    network_mode: service:database
    healthcheck:
      disable: true
    stop_grace_period: 30s
    init: true
    ulimits:
      nofile:
        soft: 1024
        hard: 4096
    cap_drop: [NET_RAW]
    tmpfs:
      - /tmp:size=64M
    deploy:
      resources:
        limits:
          memory: 512M
        reservations:
          cpus: "0.25"
          memory: 512M

  statistics:
    image: statsd
    network_mode: service:database
    healthcheck:
      disable: true
    stop_grace_period: 30s
    # WARNING: essential is false, but the whole task is replaced if this container fails: to avoid
    # that, remove network_mode, which makes it a separate service
    restart: "no"

volumes:
  data:
    # WARNING: the file does not define this volume, so it is a new volume on one host: to use other
    # storage, add driver and driver_opts to the volume

