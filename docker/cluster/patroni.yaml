# The Helm chart uses this file too, with the Kubernetes API in place of etcd.
scope: holdfast
log:
  # Otherwise each server logs "no action" every five seconds.
  deduplicate_heartbeat_logs: true
restapi:
  listen: 0.0.0.0:8008
etcd3:
  hosts: [etcd1:2379, etcd2:2379, etcd3:2379]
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
    # No commit is answered before one other server has it, whichever that is.
    synchronous_mode: quorum
    synchronous_mode_strict: true
    # No limit: the elected standby has every acknowledged commit, however much other log it lacks.
    maximum_lag_on_failover: 1000000000000
    # Else two servers that led one after the other, while all were being stopped, may both begin a timeline
    # of the same number, and a standby then mixes their logs.
    check_timeline: true
    # Without a majority of etcd the leader goes on for as long as all other servers agree.
    failsafe_mode: true
    # The log is kept for an offline standby for a week, up to max_slot_wal_keep_size.
    member_slots_ttl: 604800
    postgresql:
      use_pg_rewind: true
      parameters:
        max_connections: 300
        max_slot_wal_keep_size: 10GB
        # The first change of a page after a checkpoint logs the whole page, and random keys change many pages.
        wal_compression: "on"
        max_wal_size: 4GB
        checkpoint_timeout: 15min
        # Raise it to a quarter of the memory that PostgreSQL may use: docs/sizing.md.
        shared_buffers: 512MB
        # A standby that went without a word holds up no commit for longer.
        wal_sender_timeout: 10s
        wal_receiver_timeout: 10s
        # Commits wait for replay, so a read on a standby must not hold that up for long.
        max_standby_streaming_delay: 1s
  initdb: [encoding: UTF8, locale: C, data-checksums]
  post_init: sh /cluster/make-database.sh
postgresql:
  listen: 0.0.0.0:5432
  data_dir: /data/postgresql
  bin_dir: /usr/lib/postgresql/15/bin
  pgpass: /tmp/pgpass
  # Patroni 4 alone may promote a standby that lacks acknowledged commits, if the standby that confirmed them has stopped.
  pre_promote: env PYTHONPATH=/database python3 -B -m holdfast_database.promotion /cluster/patroni.yaml
  # A new standby waits for no checkpoint that takes its time.
  basebackup: [{checkpoint: fast}]
  parameters:
    unix_socket_directories: /tmp
    # The status reports a monitor that has stopped.
    holdfast.monitored: "on"
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  pg_hba:
    - local all all trust
    - host replication replicator all scram-sha-256
    - host all all all scram-sha-256
