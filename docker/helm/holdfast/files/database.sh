#!/bin/sh
# Starts one PostgreSQL server under Patroni, and its monitor.
set -eu
data=/data/postgresql
programs=$(dirname "$(command -v postgres)")
version=$(postgres --version | sed 's/[^0-9]*\([0-9]*\).*/\1/')

case $HOLDFAST_DATABASE_PASSWORD in *[!A-Za-z0-9]* | '')
    echo "The password 'holdfast' in the database's Secret is part of a URL, so it may have only letters and digits." >&2
    exit 1
    ;;
esac
if [ -s $data/PG_VERSION ] && [ "$(cat $data/PG_VERSION)" != "$version" ]; then
    echo "The volume has data of PostgreSQL $(cat $data/PG_VERSION), and the image has PostgreSQL $version. Go back to the previous" \
        'image, and see "A new major version of PostgreSQL" in docs/kubernetes.md.' >&2
    exit 1
fi
# initdb needs a name for its user, and the image has none for another runAsUser.
if ! getent passwd "$(id -u)" >/dev/null; then
    echo "cluster:x:$(id -u):$(id -g)::/data:/usr/sbin/nologin" >/tmp/passwd
    export LD_PRELOAD=libnss_wrapper.so NSS_WRAPPER_PASSWD=/tmp/passwd NSS_WRAPPER_GROUP=/etc/group
fi
# The kubelet may have made it writable for fsGroup, which PostgreSQL refuses.
[ ! -d $data ] || chmod 0700 $data
# PostgreSQL also refuses a key with the mode of a Secret's files.
[ ! -e /tls/tls.key ] || install -m 0600 /tls/tls.key /dev/shm/tls.key

# The servers use each other's addresses, because DNS may lag, or fail with the Kubernetes API.
case $POD_IP in
*:*) own="[$POD_IP]" any='[::]' ;;
*) own=$POD_IP any=0.0.0.0 ;;
esac
export PATRONI_RESTAPI_LISTEN="$any:8008" PATRONI_RESTAPI_CONNECT_ADDRESS="$own:8008" \
    PATRONI_POSTGRESQL_LISTEN="$any:5432" PATRONI_POSTGRESQL_CONNECT_ADDRESS="$own:5432" PATRONI_POSTGRESQL_BIN_DIR="$programs"
export PYTHONPATH=/database
while :; do python3 -B -m holdfast_database.monitor /cluster/patroni.yaml || sleep 5; done &
exec python3 -B /cluster/start-patroni.py /cluster/patroni.yaml
