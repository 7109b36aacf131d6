#!/bin/sh
# Fails if new values would remove the pod of a storage node that is still in use.
# It runs before the release changes, so the ConfigMap has the present nodes. NODES has those of the new values.
set -eu
file=/etc/holdfast/chart/cluster.toml
leaving=
for name in $([ ! -f $file ] || sed -n "s/^address = \"\($PREFIX-node-[a-z0-9-]*\)\..*/\1/p" $file); do
    case " $NODES " in *" $name "*) ;; *) leaving="$leaving $name" ;; esac
done
[ -n "$leaving" ] || exit 0

if ! list=$(holdfast admin node list); then
    echo "The new values remove$leaving, and the cluster can't say whether they are empty. Repair it first, or set nodes.force=true."
    exit 1
fi
status=0
for name in $leaving; do
    # An offline node counts too: objects may need it, and without its pod the disruption budget would allow the next eviction.
    printf '%s\n' "$list" | grep "^ *$name " | grep -Evq "^ *$name +[^ ]+ +[^ ]+ +(offline, )?empty " || continue
    echo "The new values remove $name, which is still in use. Run this, and upgrade when 'node list' shows it as empty:"
    echo "  kubectl -n $NAMESPACE exec deployment/$PREFIX-gateway -- holdfast admin node drain $name"
    status=1
done
[ $status = 0 ] || echo "Nothing was changed. nodes.force=true skips this check, and can make objects unreadable."
exit $status
