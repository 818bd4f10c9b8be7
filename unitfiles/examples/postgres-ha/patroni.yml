# bin/start adds the addresses and paths of the member, and credentials/pg.env the passwords.
scope: pg

# The cluster's store: through this machine's fleetd, or through any other while that is down.
# With your own etcd, bin/start takes etcd_servers from fleet.conf. If that etcd needs a login or
# certificates, add username and password, or cert and key, and replace cacert.
etcd3:
  hosts: localhost:7443,member.fleet.internal:7443
  use_proxies: true
  protocol: https
  cacert: /run/fleet/ca.pem

restapi:
  authentication:
    username: patroni

postgresql:
  use_unix_socket: true
  use_unix_socket_repl: true
  # A pg_rewind that a switchover has interrupted leaves a directory that can never start. The
  # primary has every acknowledged commit, so the member copies the database again.
  remove_data_directory_on_rewind_failure: true
  basebackup:
    checkpoint: fast
  authentication:
    superuser:
      username: postgres
    replication:
      username: replicator
  parameters:
    # Standbys keep the log until it is in the archive; see bin/pgbackrest-push.
    archive_mode: always
    # The loss of all machines costs at most this much. Each time, PostgreSQL fills up its file of
    # 16 MB, and commits wait until the standbys have received that. On a slow link, raise this.
    archive_timeout: 60s
    ssl: "on"
    # Commits wait for a standby that has failed until the primary disconnects it.
    wal_sender_timeout: 5s
    wal_receiver_timeout: 10s
    wal_retrieve_retry_interval: 1s
    # A standby that falls behind must not fill the disks of the others.
    max_slot_wal_keep_size: 10GB
  pg_hba:
    - local all all peer
    - local replication replicator scram-sha-256
    - local replication all peer
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256

# Only the first start reads this section. Later, "patronictl edit-config" changes the part "dcs".
bootstrap:
  initdb:
    - data-checksums
    - encoding: UTF8
    - locale: C.UTF-8
  dcs:
    # A failed primary is replaced after this many seconds. Patroni accepts no fewer.
    ttl: 20
    loop_wait: 2
    retry_timeout: 8
    # A commit is acknowledged when all connected standbys have it, and at least one.
    synchronous_mode: true
    synchronous_mode_strict: true
    synchronous_node_count: 2
    # With failsafe_mode, a primary whose fleetd hangs would keep its role, but lose its DNS name.
    failsafe_mode: false
    postgresql:
      use_pg_rewind: true
      parameters:
        # Patroni drops the slot of a member that is away, so only this log lets it catch up.
        wal_keep_size: 10GB

watchdog:
  mode: "off"

log:
  format: "%(levelname)s: %(message)s"
