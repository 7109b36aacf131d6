#!/bin/sh
# Starts one process of the cluster, or a step of a restore, with the secrets that `setup` has put into its volume.
# shellcheck source=/dev/null
set -eu
name=$(hostname)
region=${REGION:-us-east-1}
case $1 in
gateway | worker)
    . /data/root-key.env
    . /data/cluster.env
    {
        cat "$HOLDFAST_CONFIG"
        printf '\n[cluster]\nregion = "%s"\nzone = "%s"\n' "$region" "$ZONE"
    } >/data/holdfast.toml
    HOLDFAST_CONFIG=/data/holdfast.toml exec holdfast "$1"
    ;;
storage-node)
    until [ -s /data/peers/key.pem ]; do
        echo "waiting for a certificate: the service 'renew' must mount this node's volume as /volumes/$name"
        sleep 5
    done
    mkdir -p /data/drives/1 /data/drives/2
    cat >/data/storage-node.toml <<END
[storage_node]
node = "$name"
region = "$region"
zone = "$ZONE"
drives = ["/data/drives/1", "/data/drives/2"]
shared_disk = true

[peers]
certs = "/data/peers"
END
    HOLDFAST_LISTEN=0.0.0.0:9100 exec holdfast storage-node --config /data/storage-node.toml
    ;;
etcd)
    exec etcd --name "$name" --data-dir /data/etcd \
        --listen-peer-urls http://0.0.0.0:2380 --initial-advertise-peer-urls "http://$name:2380" \
        --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls "http://$name:2379" \
        --initial-cluster etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380 \
        --auto-compaction-retention 1h
    ;;
database)
    . /data/database.env
    export PATRONI_NAME="$name" PATRONI_RESTAPI_CONNECT_ADDRESS="$name:8008" \
        PATRONI_POSTGRESQL_CONNECT_ADDRESS="$name:5432"
    while :; do PYTHONPATH=/database python3 -B -m holdfast_database.monitor /cluster/patroni.yaml || sleep 5; done &
    exec patroni /cluster/patroni.yaml
    ;;
empty-database)
    . /data/database.env
    aside=holdfast_before_$(date +%Y%m%d_%H%M%S)
    # PostgreSQL refuses the rename while a gateway or worker is connected.
    PGPASSWORD=$PATRONI_SUPERUSER_PASSWORD psql --quiet -v ON_ERROR_STOP=1 \
        'postgres://postgres@db1,db2,db3/postgres?target_session_attrs=primary&connect_timeout=5' \
        -c "ALTER DATABASE holdfast RENAME TO $aside" \
        -c "CREATE DATABASE holdfast OWNER holdfast ENCODING 'UTF8' TEMPLATE template0"
    echo "The database holdfast is empty. The previous one is kept as $aside."
    ;;
recover)
    shift
    holdfast admin metadata recover-backup --cluster-file /cluster/cluster.toml --to /tmp/metadata.image "$@" >&2
    # The restore needs the newest state for its revocations, and runs in another container with the same volume.
    [ ! -e /tmp/metadata.image.newest ] || mv /tmp/metadata.image.newest /data/recovered.newest
    exec cat /tmp/metadata.image
    ;;
restore)
    . /data/cluster.env
    shift
    cat >/tmp/metadata.image
    ln -sf /data/recovered.newest /tmp/metadata.image.newest
    holdfast admin metadata restore /tmp/metadata.image --into "$HOLDFAST_METADATA_URL" "$@"
    # From now on the database is newer.
    case " $* " in *" --dry-run "* | *" --help "* | *" -h "*) ;; *) rm -f /data/recovered.newest ;; esac
    ;;
*)
    echo "run.sh: unknown command $1" >&2
    exit 2
    ;;
esac
