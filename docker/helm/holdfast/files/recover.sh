#!/bin/sh
# Rebuilds the database from the journal on the drives. The arguments go to `metadata recover-backup`, except --old-access.
set -eu
trap 'exit 1' TERM
image=/data/metadata.image
# Nobody can answer a preview here. The log lists what is open.
access=--yes
for argument; do
    shift
    if [ "$argument" = --old-access ]; then access=$argument; else set -- "$@" "$argument"; fi
done
holdfast admin metadata recover-backup --config "$HOLDFAST_CONFIG" --cluster-file /etc/holdfast/chart/cluster.toml --to $image "$@"
until holdfast admin metadata restore $image --into "$HOLDFAST_METADATA_URL" "$access"; do
    echo 'trying again; the database must be empty: see "A lost database" in docs/kubernetes.md'
    sleep 10
done
