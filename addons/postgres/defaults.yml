# The settings of Patroni that a project's patroni.yml overrides. settings.py adds the addresses and
# paths of the member, and the credential pg.env has the passwords.
scope: pg

# The cluster's store. Any machine names its members, and Patroni changes between them.
# With your own etcd, settings.py takes etcd_servers from fleet.conf.
etcd3:
  hosts: member.fleet.internal:7443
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
    # Standbys keep WAL until it is in the archive; see push-wal.
    archive_mode: always
    archive_timeout: 60s
    ssl: "on"
    # Commits wait for a standby that has failed until the primary disconnects it.
    wal_sender_timeout: 5s
    wal_receiver_timeout: 10s
    wal_retrieve_retry_interval: 1s
    # A standby that falls behind must not fill the disks of the others.
    max_slot_wal_keep_size: 10GB
    # pg_rewind copies all of pg_wal, including the segments that wait to be reused.
    wal_recycle: "off"
  pg_hba:
    - local all all peer
    - local replication replicator scram-sha-256
    - local replication all peer
    - host all all all scram-sha-256
    - host replication replicator all scram-sha-256

# Only a new database reads "initdb". start.py writes the changes of "dcs" to the store.
bootstrap:
  initdb:
    - data-checksums
    - encoding: UTF8
    - locale: C.UTF-8
    # After archive_timeout, PostgreSQL fills the present segment with zeros, and commits wait until
    # the standbys have received them. The usual 16 MB take three seconds at 100 Mbit/s.
    - wal-segsize: "2"
  dcs:
    # A failed primary is replaced after this many seconds. Patroni accepts no fewer.
    ttl: 20
    loop_wait: 2
    retry_timeout: 8
    # A commit is acknowledged when all connected standbys have it, and at least one.
    synchronous_mode: true
    synchronous_mode_strict: true
    synchronous_node_count: 2
    # A synchronous standby has every confirmed commit, however far it is behind a large write.
    maximum_lag_on_failover: 1000000000000000000
    # After a crash of the primary, a failover is quicker than its recovery.
    primary_start_timeout: 0
    # With failsafe_mode, a primary whose fleetd hangs would keep its role, but lose its DNS name.
    failsafe_mode: false
    postgresql:
      use_pg_rewind: true
      parameters:
        # A standby that has missed more takes it from the archive; see fetch-wal.
        wal_keep_size: 128MB

watchdog:
  mode: "off"

log:
  format: "%(levelname)s: %(message)s"
