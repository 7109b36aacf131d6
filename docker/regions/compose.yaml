# Two regions and a witness on one machine: docker compose -f docker/regions/compose.yaml up
# `start` prints where S3 is, and the keys. ../../docs/regions.md says what to try.
x-gateway: &gateway
  extends: {file: ../cluster/parts.yaml, service: gateway}
  depends_on: &after_database
    setup: {condition: service_completed_successfully}
    db1: {condition: service_healthy}
x-worker: &worker
  extends: {file: ../cluster/parts.yaml, service: worker}
  depends_on: *after_database
x-node: &node
  extends: {file: ../cluster/parts.yaml, service: node}
  depends_on: &after_setup
    setup: {condition: service_completed_successfully}
x-etcd: &etcd
  extends: {file: ../cluster/parts.yaml, service: etcd}
x-database: &database
  extends: {file: ../cluster/parts.yaml, service: database}
  depends_on:
    setup: {condition: service_completed_successfully}
    etcd1: {condition: service_started}

services:
  setup:
    extends: {file: ../cluster/parts.yaml, service: setup}
  renew:
    extends: {file: ../cluster/parts.yaml, service: renew}
    depends_on: *after_setup

  # Adds the region `west`, whose gateway and worker can start only then.
  region: &start
    image: holdfast
    logging: {driver: json-file, options: {max-size: 20m, max-file: "5"}}
    entrypoint: [sh, /regions/region.sh]
    healthcheck: {disable: true}
    depends_on: *after_setup
    networks: [cluster]
    environment: &timeout
      START_TIMEOUT: ${HOLDFAST_START_TIMEOUT:-300}
    volumes: ["./:/regions:ro", "../cluster:/cluster:ro", "start:/data"]

  # Lets the nodes join, has objects copied to both regions, and prints how to use them.
  start:
    <<: *start
    entrypoint: [sh, /regions/start.sh]
    depends_on: &after_region
      region: {condition: service_completed_successfully}
    environment:
      <<: *timeout
      S3_PORT: ${HOLDFAST_S3_PORT:-9000}
      WEST_S3_PORT: ${HOLDFAST_WEST_S3_PORT:-9002}

  # The first region, us-east-1.
  gateway1:
    <<: *gateway
    hostname: gateway1
    environment: &first
      ZONE: a
      HOLDFAST_CONFIG: /regions/holdfast.toml
    ports:
      - "127.0.0.1:${HOLDFAST_S3_PORT:-9000}:9000"
      - "127.0.0.1:${HOLDFAST_ADMIN_PORT:-9001}:9001"
    volumes: ["./:/regions:ro", "gateway1:/data"]
  worker1: {<<: *worker, hostname: worker1, environment: *first, volumes: ["./:/regions:ro", "worker1:/data"]}
  node1: {<<: *node, hostname: node1, environment: {ZONE: a}, volumes: ["node1:/data"]}
  node2: {<<: *node, hostname: node2, environment: {ZONE: b}, volumes: ["node2:/data"]}
  node3: {<<: *node, hostname: node3, environment: {ZONE: c}, volumes: ["node3:/data"]}
  db1: {<<: *database, build: {context: ../cluster, target: database}, hostname: db1, volumes: ["db1:/data"]}
  etcd1: {<<: *etcd, build: {context: ../cluster, target: etcd}, hostname: etcd1, volumes: ["etcd1:/data"]}

  # The second one.
  gateway2:
    <<: *gateway
    hostname: gateway2
    environment:
      <<: *first
      REGION: west
      HOLDFAST_PUBLIC_URL: http://127.0.0.1:${HOLDFAST_WEST_S3_PORT:-9002}
    depends_on: *after_region
    ports:
      - "127.0.0.1:${HOLDFAST_WEST_S3_PORT:-9002}:9000"
      - "127.0.0.1:${HOLDFAST_WEST_ADMIN_PORT:-9003}:9001"
    volumes: ["./:/regions:ro", "gateway2:/data"]
  worker2:
    <<: *worker
    hostname: worker2
    environment: {<<: *first, REGION: west}
    depends_on: *after_region
    volumes: ["./:/regions:ro", "worker2:/data"]
  node4: {<<: *node, hostname: node4, environment: {ZONE: a, REGION: west}, volumes: ["node4:/data"]}
  node5: {<<: *node, hostname: node5, environment: {ZONE: b, REGION: west}, volumes: ["node5:/data"]}
  node6: {<<: *node, hostname: node6, environment: {ZONE: c, REGION: west}, volumes: ["node6:/data"]}
  db2: {<<: *database, hostname: db2, volumes: ["db2:/data"]}
  etcd2: {<<: *etcd, hostname: etcd2, volumes: ["etcd2:/data"]}

  # The witness: with it a majority is left when either region is gone.
  db3: {<<: *database, hostname: db3, volumes: ["db3:/data"]}
  etcd3: {<<: *etcd, hostname: etcd3, volumes: ["etcd3:/data"]}

networks:
  cluster:
  # Storage nodes are not in it: they know neither objects nor the database.
  metadata:

volumes:
  secrets:
  start:
  gateway1:
  gateway2:
  worker1:
  worker2:
  node1:
  node2:
  node3:
  node4:
  node5:
  node6:
  db1:
  db2:
  db3:
  etcd1:
  etcd2:
  etcd3:
