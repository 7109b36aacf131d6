#!/bin/sh
# Applies cluster.toml, and prints how to use the cluster.
set -eu
# shellcheck source=/dev/null
. /data/root-key.env
# shellcheck source=docker/cluster/wait.sh
. /cluster/wait.sh
wait_for "the admin API" "gateway1 worker1 db1" holdfast admin node list
status=0
holdfast admin apply /cluster/cluster.toml || status=$?
wait_for "writes to work" "gateway1 node1" holdfast admin ready --writes
cat <<END

Holdfast serves S3 on http://127.0.0.1:$S3_PORT, region us-east-1. The root key:
export AWS_ACCESS_KEY_ID='$HOLDFAST_ACCESS_KEY'
export AWS_SECRET_ACCESS_KEY='$HOLDFAST_SECRET_KEY'
The console is on http://127.0.0.1:$ADMIN_PORT/console/
Grafana is on http://127.0.0.1:$GRAFANA_PORT: admin, $(cat /data/admin-password)
END
[ "$status" = 0 ] || echo "Not all of cluster.toml was applied: see above." >&2
exit "$status"
