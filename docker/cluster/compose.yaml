# A whole cluster on one machine: docker compose -f docker/cluster/compose.yaml up
# `start` prints where S3 is, and the keys. The manual is ../../docs/containers.md.
x-logging: &logging {driver: json-file, options: {max-size: 20m, max-file: "5"}}
x-gateway: &gateway
  extends: {file: parts.yaml, service: gateway}
  depends_on: &after_database
    setup: {condition: service_completed_successfully}
    db1: {condition: service_healthy}
x-worker: &worker
  extends: {file: parts.yaml, service: worker}
  depends_on: *after_database
x-node: &node
  extends: {file: parts.yaml, service: node}
  depends_on: &after_setup
    setup: {condition: service_completed_successfully}
x-etcd: &etcd
  extends: {file: parts.yaml, service: etcd}
x-database: &database
  extends: {file: parts.yaml, service: database}
  depends_on:
    setup: {condition: service_completed_successfully}
    etcd1: {condition: service_started}

services:
  setup:
    extends: {file: parts.yaml, service: setup}
    volumes: ["prometheus:/volumes/prometheus", "grafana:/volumes/grafana"]
  renew:
    extends: {file: parts.yaml, service: renew}
    volumes: ["prometheus:/volumes/prometheus", "grafana:/volumes/grafana"]
    depends_on: *after_setup

  # Applies cluster.toml, and prints how to use the cluster.
  start:
    image: holdfast
    logging: *logging
    entrypoint: [sh, /cluster/start.sh]
    environment:
      HOLDFAST_ADMIN_ENDPOINT: http://balancer:9001
      START_TIMEOUT: ${HOLDFAST_START_TIMEOUT:-300}
      S3_PORT: ${HOLDFAST_S3_PORT:-9000}
      ADMIN_PORT: ${HOLDFAST_ADMIN_PORT:-9001}
      GRAFANA_PORT: ${GRAFANA_PORT:-3000}
    healthcheck: {disable: true}
    depends_on: *after_setup
    networks: [cluster]
    volumes: ["./:/cluster:ro", "start:/data"]

  balancer:
    image: holdfast-balancer
    build: {context: ., target: balancer}
    logging: *logging
    restart: unless-stopped
    networks: [cluster]
    ports:
      - "127.0.0.1:${HOLDFAST_S3_PORT:-9000}:9000"
      - "127.0.0.1:${HOLDFAST_ADMIN_PORT:-9001}:9001"
    volumes: ["./:/cluster:ro"]

  gateway1: {<<: *gateway, hostname: gateway1, environment: {ZONE: a}, volumes: ["gateway1:/data"]}
  gateway2: {<<: *gateway, hostname: gateway2, environment: {ZONE: b}, volumes: ["gateway2:/data"]}

  # Gateways reach a worker by its host's name.
  worker1: {<<: *worker, hostname: worker1, environment: {ZONE: a}, volumes: ["worker1:/data"]}
  worker2: {<<: *worker, hostname: worker2, environment: {ZONE: b}, volumes: ["worker2:/data"]}

  node1: {<<: *node, hostname: node1, environment: {ZONE: a}, volumes: ["node1:/data"]}
  node2: {<<: *node, hostname: node2, environment: {ZONE: a}, volumes: ["node2:/data"]}
  node3: {<<: *node, hostname: node3, environment: {ZONE: b}, volumes: ["node3:/data"]}
  node4: {<<: *node, hostname: node4, environment: {ZONE: b}, volumes: ["node4:/data"]}
  node5: {<<: *node, hostname: node5, environment: {ZONE: c}, volumes: ["node5:/data"]}
  node6: {<<: *node, hostname: node6, environment: {ZONE: c}, volumes: ["node6:/data"]}

  # The metadata: one PostgreSQL leads, and a commit is on one of the others before it is answered.
  db1: {<<: *database, build: {context: ., target: database}, hostname: db1, volumes: ["db1:/data"]}
  db2: {<<: *database, hostname: db2, volumes: ["db2:/data"]}
  db3: {<<: *database, hostname: db3, volumes: ["db3:/data"]}

  # Decides which one leads.
  etcd1: {<<: *etcd, build: {context: ., target: etcd}, hostname: etcd1, volumes: ["etcd1:/data"]}
  etcd2: {<<: *etcd, hostname: etcd2, volumes: ["etcd2:/data"]}
  etcd3: {<<: *etcd, hostname: etcd3, volumes: ["etcd3:/data"]}

  prometheus:
    image: holdfast-prometheus
    build: {context: ., target: prometheus}
    logging: *logging
    restart: unless-stopped
    depends_on: *after_setup
    networks: [cluster, metadata]
    ports: ["127.0.0.1:${PROMETHEUS_PORT:-9090}:9090"]
    volumes: ["./:/cluster:ro", "prometheus:/data"]

  grafana:
    image: grafana/grafana:11.4.0
    logging: *logging
    user: "10001"
    restart: unless-stopped
    environment:
      GF_PATHS_DATA: /data
      GF_PATHS_PLUGINS: /data/plugins
      GF_PATHS_PROVISIONING: /cluster/monitoring/grafana
      GF_SECURITY_ADMIN_PASSWORD__FILE: /data/admin-password
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    healthcheck:
      test: [CMD, wget, -qO, /dev/null, "http://127.0.0.1:3000/api/health"]
      interval: 10s
    depends_on: *after_setup
    networks: [cluster]
    ports: ["127.0.0.1:${GRAFANA_PORT:-3000}:3000"]
    volumes: ["./:/cluster:ro", "grafana:/data"]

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
  prometheus:
  grafana:
