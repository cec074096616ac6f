# There is no `bootstrap` section, so Patroni never creates a database. database.py does that if all members are empty.
scope: db
etcd3:
  hosts: etcd1:2379,etcd2:2379,etcd3:2379
restapi:
  listen: 0.0.0.0:8008
watchdog:
  mode: "off"
log:
  # With INFO, Patroni explains each decision, and writes a line every second.
  level: WARNING
  traceback_level: DEBUG

postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/current
  pgpass: /run/postgresql/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  authentication:
    superuser: {username: postgres}
  pre_promote: create-slots
  create_replica_methods: [copy-primary]
  pg_hba:
    - local all,replication all trust
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256
  parameters:
    unix_socket_directories: /run/postgresql
    # A standby that is further behind gets a new copy, and cannot fill the primary's disk.
    max_slot_wal_keep_size: 4GB
    # Commits wait this long for a synchronous standby that is lost. The other standby then takes over.
    wal_sender_timeout: 10s
    wal_receiver_timeout: 10s
    # A new primary cannot commit until a standby has connected.
    wal_retrieve_retry_interval: 250ms

# The settings that all members share. database.py reads them once. Change them later with `patronictl edit-config`.
initial_settings:
  # A lost primary is replaced after `ttl` seconds. Patroni accepts no lower value.
  ttl: 20
  loop_wait: 1
  retry_timeout: 9
  primary_start_timeout: 60
  primary_stop_timeout: 40
  synchronous_mode: true
  # Without a standby, commits wait.
  synchronous_mode_strict: true
  # No limit in practice: a synchronous standby has every commit, even if it lags behind a large transaction.
  maximum_lag_on_failover: 1000000000000
  max_timelines_history: 20
  # The slot of a lost member would keep WAL for half an hour.
  member_slots_ttl: 0
  postgresql:
    use_pg_rewind: true
    parameters:
      max_connections: 100
      wal_keep_size: 256MB
