# PostgreSQL on three hosts, with automatic failover. See docs/guides/postgres-ha.md.

x-member: &member
  build: image
  init: true
  # A member is also unhealthy while the others fail over. A restart would not help.
  x-unhealthy-action: eject
  deploy:
    replicas: 3
    placement: {max_replicas_per_node: 1}

services:
  db:
    <<: *member
    hostname: "db{{.Task.Slot}}"
    networks: [default, etcd]
    # This also keeps the two services from being updated at the same time.
    depends_on: [etcd]
    secrets: [db_password, db_admin_password]
    environment:
      PATRONI_NAME: "db{{.Task.Slot}}"
      PATRONI_POSTGRESQL_CONNECT_ADDRESS: "db{{.Task.Slot}}:5432"
      PATRONI_RESTAPI_CONNECT_ADDRESS: "db{{.Task.Slot}}:8008"
      PATRONI_SUPERUSER_PASSWORD: &admin '{{secret "db_admin_password"}}'
      PATRONI_REPLICATION_USERNAME: replicator
      PATRONI_REPLICATION_PASSWORD: *admin
      PATRONI_RESTAPI_USERNAME: admin
      PATRONI_RESTAPI_PASSWORD: *admin
    volumes: ["db:/data"]
    shm_size: 256m
    stop_grace_period: 50s
    # Patroni's /primary on port 8008 already passes during a promotion. This one also waits for its end.
    x-primary: {http: /primary, port: 8009}
    # database.py maintains the file. The start period must cover a full copy of the database.
    healthcheck:
      test: test -e /run/postgresql/healthy || ! echo not streaming, or no synchronous standby
      interval: 2s
      retries: 2
      start_period: 24h

  etcd:
    <<: *member
    command: python3 /opt/member/store.py
    hostname: "etcd{{.Task.Slot}}"
    networks: [etcd]
    volumes: ["etcd:/data"]
    # Only etcd's leader passes. With roles, updates and drains keep the quorum, and `node rm` replaces a member.
    x-primary: {http: /v2/stats/leader, port: 2379}
    healthcheck:
      test: etcdctl --command-timeout 2s endpoint health 2>/dev/null || ! echo not part of a quorum
      interval: 3s
      retries: 2
      start_period: 24h

networks:
  # etcd has no password and decides which member is the primary. Add no other service to this network.
  etcd: {internal: true}

volumes:
  db:
    name: "${COMPOSE_PROJECT_NAME}_db-{{.Task.Slot}}"
    x-backup: postgres-continuous
  etcd:
    name: "${COMPOSE_PROJECT_NAME}_etcd-{{.Task.Slot}}"
    # Patroni rebuilds this state. An old copy could name the wrong synchronous standby.
    x-backup: false

secrets:
  db_password: {file: ./password.txt}
  db_admin_password: {file: ./admin-password.txt}
