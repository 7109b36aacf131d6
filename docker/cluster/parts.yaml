# What the services of compose.yaml and ../regions/compose.yaml are made of. `extends` takes no `depends_on`
# along in older releases of Compose, so each file says itself what waits for what.
# By default, Docker keeps a container's log until the disk is full.
x-logging: &logging {driver: json-file, options: {max-size: 20m, max-file: "5"}}

services:
  # Once: keys, passwords and certificates, each in the volume of the process that it is for.
  setup:
    image: holdfast
    build: {context: ../.., dockerfile: docker/Dockerfile}
    # The volumes are empty and root's; it gives them to the users of the processes.
    user: root
    entrypoint: [sh, /cluster/setup.sh]
    environment: [HOLDFAST_ACCESS_KEY, HOLDFAST_SECRET_KEY]
    healthcheck: {disable: true}
    network_mode: none
    logging: *logging
    # Else the image's own volume is made at each start, and `down` leaves it behind.
    tmpfs: [/data]
    volumes:
      - ./:/cluster:ro
      - secrets:/secrets
      - start:/volumes/start
      - gateway1:/volumes/gateway1
      - gateway2:/volumes/gateway2
      - worker1:/volumes/worker1
      - worker2:/volumes/worker2
      - node1:/volumes/node1
      - node2:/volumes/node2
      - node3:/volumes/node3
      - node4:/volumes/node4
      - node5:/volumes/node5
      - node6:/volumes/node6
      - db1:/volumes/db1
      - db2:/volumes/db2
      - db3:/volumes/db3

  # Renews certificates before they expire, and issues those of nodes that were added later.
  # It has the root authority's key, and therefore no network.
  renew:
    extends: {service: setup}
    entrypoint: [sh, -c, "trap exit TERM; while :; do sh /cluster/setup.sh; sleep 86400 & wait; done"]
    restart: unless-stopped

  gateway: &holdfast
    image: holdfast
    logging: *logging
    restart: unless-stopped
    # Requests in flight get 30 s, background work 10 s, and commits that are still under way another 30 s.
    stop_grace_period: 90s
    entrypoint: [sh]
    command: [/cluster/run.sh, gateway]
    environment: &environment
      HOLDFAST_ALERTS_WEBHOOK: ${HOLDFAST_ALERTS_WEBHOOK:-}
      HOLDFAST_CONFIG: /cluster/gateway.toml
      HOLDFAST_METRICS_TOKEN_FILE: /data/metrics-token
      HOLDFAST_MINIO_COMPAT: ${HOLDFAST_MINIO_COMPAT:-}
      HOLDFAST_PUBLIC_URL: http://127.0.0.1:${HOLDFAST_S3_PORT:-9000}
    networks: [cluster, metadata]
    volumes: ["./:/cluster:ro"]

  worker:
    <<: *holdfast
    command: [/cluster/run.sh, worker]
    environment: {<<: *environment, HOLDFAST_CONFIG: /cluster/worker.toml, HOLDFAST_LISTEN: "", HOLDFAST_MINIO_COMPAT: "", HOLDFAST_PUBLIC_URL: ""}

  node:
    <<: *holdfast
    command: [/cluster/run.sh, storage-node]
    # The image sets these, and a storage node warns that it ignores them.
    environment: {HOLDFAST_ADMIN_LISTEN: "", HOLDFAST_DATA: ""}
    networks: [cluster]
    # Any answer shows that it lives, also one to a client without a certificate.
    healthcheck:
      test: [CMD, bash, -c, "exec 3<>/dev/tcp/127.0.0.1/9100 && echo >&3 && timeout 3 cat <&3 >/dev/null"]
      interval: 10s
      timeout: 5s
      start_period: 60s

  etcd:
    image: holdfast-etcd
    logging: *logging
    command: [sh, /cluster/run.sh, etcd]
    restart: unless-stopped
    networks: [metadata]
    volumes: ["./:/cluster:ro"]

  database:
    image: holdfast-database
    logging: *logging
    command: [sh, /cluster/run.sh, database]
    restart: unless-stopped
    # PostgreSQL ends its connections and writes a checkpoint.
    stop_grace_period: 45s
    shm_size: 256m
    # `up` starts no gateway once db1 is unhealthy, and a new standby must first wait for the leader and copy it.
    healthcheck: {start_period: 10m, interval: 10s, timeout: 10s}
    networks: [metadata]
    volumes: ["./:/cluster:ro", "../../packaging/database:/database:ro"]
