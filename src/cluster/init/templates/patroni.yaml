scope: holdfast
name: "@NAME@"
tags:
  site: "@SITE@"
  failover_priority: @PRIORITY@
log:
  deduplicate_heartbeat_logs: true

# Patroni and etcd accept only certificates of this cluster's database authority.
restapi:
  listen: "@HOST@:8008"
  connect_address: "@HOST@:8008"
  # A link to database-authority.pem. At a reload, Patroni reads this file only if its name has changed.
  cafile: /etc/holdfast/database/authority-@REVISION@.pem
  certfile: &cert /etc/holdfast/database/cert.pem
  keyfile: &key /etc/holdfast/database/key.pem
  verify_client: required
ctl:
  cacert: &authority /etc/holdfast/database-authority.pem
  certfile: *cert
  keyfile: *key
etcd3:
  hosts: @ETCD_HOSTS@
  protocol: https
  cacert: *authority
  cert: *cert
  key: *key

# Used only when the database is created. Later, change these with `holdfast-patronictl edit-config`.
bootstrap:
  dcs:
    # A leader whose machine dies is replaced after 20 to 25 seconds.
    ttl: 20
    loop_wait: 5
    retry_timeout: 5
    # A crashed leader that is not back by then is replaced too. The default is five minutes.
    primary_start_timeout: 20
    # A leader whose shutdown hangs, as on a full disk, is killed. By default it would keep the lead for ever.
    primary_stop_timeout: 30
    # A commit is acknowledged only when one standby has it, whichever is faster.
    synchronous_mode: quorum
    synchronous_mode_strict: true
    # No limit: the elected standby has every acknowledged commit, however much other log it lacks.
    maximum_lag_on_failover: 1000000000000
    # Keeps two servers from starting timelines with the same number while all are being stopped.
    check_timeline: true
    # Without a majority of etcd, the leader continues as long as it reaches all other servers.
    failsafe_mode: true
    # The log is kept for an offline standby for a week, up to max_slot_wal_keep_size.
    member_slots_ttl: 604800
    postgresql:
      use_pg_rewind: true
      parameters:
        max_connections: @MAX_CONNECTIONS@
        max_slot_wal_keep_size: 10GB
        # The first change of a page after a checkpoint logs the whole page, and random keys change many pages.
        wal_compression: "on"
        max_wal_size: 4GB
        checkpoint_timeout: 15min
        # Raise it to a quarter of the memory that PostgreSQL may use: docs/sizing.md.
        shared_buffers: 512MB
        # A standby that vanishes delays commits for no longer than this.
        wal_sender_timeout: 10s
        wal_receiver_timeout: 10s
        # Commits wait for replay, so a query on a standby must not delay it for long.
        max_standby_streaming_delay: 1s
  initdb: [encoding: UTF8, locale: C, data-checksums]
  post_init: /opt/holdfast-patroni/postgresql/bin/psql --set ON_ERROR_STOP=1 --file /etc/holdfast/database/create.sql

postgresql:
  listen: "@HOST@:5432"
  connect_address: "@HOST@:5432"
  data_dir: /var/lib/holdfast-database/postgresql
  bin_dir: /opt/holdfast-patroni/postgresql/bin
  pgpass: /var/lib/holdfast-database/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  basebackup: [{checkpoint: fast}]
  parameters:
    unix_socket_directories: /run/postgresql
    password_encryption: scram-sha-256
    ssl: "on"
    ssl_cert_file: *cert
    ssl_key_file: *key
    # The status reports a monitor that has stopped.
    holdfast.monitored: "on"
    # After a takeover, only the server that holdfast.single_site names may commit alone.
    holdfast.server: "@NAME@"
  authentication:
    superuser: {username: postgres, password: "@SUPERUSER_PASSWORD@", sslmode: verify-ca, sslrootcert: *authority}
    replication: {username: replicator, password: "@REPLICATION_PASSWORD@", sslmode: verify-ca, sslrootcert: *authority}
  # From the network: only over TLS and with a password.
  pg_hba:
    - local all postgres peer
    - local replication replicator scram-sha-256
    # With "+", the rule applies only once the role exists. Holdfast would exit after a refused password.
    - hostssl holdfast +holdfast all scram-sha-256
@DATABASE_MACHINE_RULES@
