# The usual ways to embed MinIO. Only `image` knows of Holdfast.
x-credentials: &credentials {MINIO_ROOT_USER: minioadmin, MINIO_ROOT_PASSWORD: minio-password}
x-often: &often {interval: 2s, timeout: 30s, retries: 60}

services:
  volume:
    image: ${IMAGE}
    command: server /data --console-address ":9090"
    environment: *credentials
    volumes: ["data:/data"]
    healthcheck: {<<: *often, test: [CMD, mc, ready, local]}

  mkdir:
    image: ${IMAGE}
    entrypoint: sh
    command: -c 'mkdir -p /data/uploads && /usr/bin/minio server --address ":9001" /data'
    environment: {MINIO_ACCESS_KEY: minioadmin, MINIO_SECRET_KEY: minio-password}
    volumes: ["./host:/data"]
    healthcheck: {<<: *often, test: [CMD, curl, -f, "http://localhost:9001/minio/health/live"]}

  drives:
    image: ${IMAGE}
    user: root
    command: minio server --quiet /export/disk{1...4}
    environment: {MINIO_ROOT_USER: minioadmin, MINIO_ROOT_PASSWORD_FILE: password}
    secrets: [password]
    volumes: ["./export:/export"]
    healthcheck: *often

  bitnami:
    image: ${IMAGE}
    environment: {MINIO_ROOT_USER: minioadmin, MINIO_ROOT_PASSWORD_FILE: /run/secrets/password, MINIO_DEFAULT_BUCKETS: uploads}
    secrets: [password]
    volumes: ["./bitnami:/bitnami/minio/data"]
    healthcheck: *often

  # Not MinIO's: the image's own default, without privileges.
  plain:
    image: ${IMAGE}
    environment: {HOLDFAST_BUCKET: uploads}
    cap_drop: [ALL]
    security_opt: [no-new-privileges]
    read_only: true
    healthcheck: *often

  setup:
    image: ${IMAGE}
    working_dir: /tmp
    depends_on: {volume: &healthy {condition: service_healthy}, mkdir: *healthy, drives: *healthy, bitnami: *healthy, plain: *healthy}
    entrypoint:
      - sh
      - -ec
      - |
        for address in volume:9000 mkdir:9001 drives:9000 bitnami:9000; do
          mc alias set $${address%:*} http://$$address minioadmin minio-password
        done
        mc mb --ignore-existing volume/uploads drives/uploads
        echo hello >hello
        for name in volume mkdir drives bitnami; do
          mc anonymous set download $$name/uploads
          mc cp hello $$name/uploads/
        done

  old:
    image: ${IMAGE}
    command: server /data
    environment: {<<: *credentials, MINIO_KMS_SECRET_KEY: "main:MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIzNDU2Nzg5MDE="}
    volumes: ["./old:/data"]

volumes:
  data:
secrets:
  password: {file: ./password}
networks:
  default: {internal: true}
