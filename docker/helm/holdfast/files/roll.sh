#!/bin/sh
# Restarts the storage pods that have an outdated template, one at a time. It ends when all are up to date and ready.
# A pod is evicted, so the disruption budget applies, and only if the cluster says that its node may stop.
#
# NODES names the pods. With FORCE=true they are deleted, and neither the cluster nor the budget is asked.
# SERVERS names the pods of the chart's database, which are evicted if their settings have changed.
set -u
account=/var/run/secrets/kubernetes.io/serviceaccount
namespace=$(cat $account/namespace)
case $KUBERNETES_SERVICE_HOST in
*:*) server="https://[$KUBERNETES_SERVICE_HOST]:$KUBERNETES_SERVICE_PORT" ;;
*) server=https://$KUBERNETES_SERVICE_HOST:$KUBERNETES_SERVICE_PORT ;;
esac
pods=$server/api/v1/namespaces/$namespace/pods

# The kubelet renews the token.
call() {
    echo "Authorization: Bearer $(cat $account/token)" |
        curl -sS --fail-with-body --noproxy '*' --max-time 30 --cacert $account/ca.crt -H @- "$@" 2>&1
}

# The first value of a field in indented JSON.
field() { # NAME JSON
    printf '%s\n' "$2" | sed -n "s/^ *\"$1\": \"\?\([^\"]*[^\",]\).*/\1/p" | head -n 1
}

is_ready() { # JSON
    [ "$(field status "$(printf '%s\n' "$1" | sed -n '/"type": "Ready"/,$p')")" = True ]
}

evict() { # POD QUERY
    eviction="{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}"
    said=$(call -H 'Content-Type: application/json' -d "$eviction" "$pods/$1/eviction?pretty=true$2") && return
    reason=$(field message "$said")
    case $kind:$reason in
    storage:*"disruption budget"*) reason="another storage pod is not ready, and its log says why. If only a restart can fix that, set nodes.force" ;;
    *"disruption budget"*) reason="another database pod is not ready, and its log says why. If only a restart can fix that, delete that pod" ;;
    esac
    reason=${reason:-$said}
    return 1
}

may_stop() { # POD
    reason=$(holdfast admin node may-stop "$1" 2>&1) && return
    # It has not joined, and so has no data.
    case $reason in *"there is no node $1 "*) return 0 ;; esac
    return 1
}

# Gives the new pod two minutes to become ready.
delete() { # POD UID
    reason=$(call -X DELETE "$pods/$1") || return 1
    echo "restarting $1"
    for _ in $(seq 40); do
        sleep 3
        pod=$(call "$pods/$1?pretty=true") || continue
        if [ "$(field uid "$pod")" != "$2" ] && is_ready "$pod"; then return; fi
    done
}

is_current() { # POD-JSON STATEFULSET-JSON
    case $kind in
    storage) [ "$(field controller-revision-hash "$1")" = "$(field updateRevision "$2")" ] ;;
    # The revision also changes with Holdfast's version, which is the default tag of the database's image.
    database) [ "$(field settings-checksum "$1")" = "$(field settings-checksum "$2")" ] ;;
    esac
}

# Succeeds if the pod is up to date and ready. Otherwise sets `reason`, and restarts an outdated pod if that is possible.
update() { # POD
    case " $NODES " in *" $1 "*) kind=storage ;; *) kind=database ;; esac
    set=$(call "$server/apis/apps/v1/namespaces/$namespace/statefulsets/${1%-*}?pretty=true") || { reason=$set && return 1; }
    reason="its StatefulSet or pod is changing"
    [ "$(field generation "$set")" = "$(field observedGeneration "$set")" ] || return 1
    pod=$(call "$pods/$1?pretty=true") || return 1
    [ -z "$(field deletionTimestamp "$pod")" ] || return 1
    if is_current "$pod" "$set"; then
        is_ready "$pod" && return
        reason="it is up to date but not ready, and its log or events say why"
    elif [ $kind = database ]; then
        # Otherwise the lead could move once for each server.
        reason="it is the leader, which restarts last"
        [ "$(field role "$pod")" != primary ] || [ "$servers_were_left" = 1 ] || return 1
        evict "$1" '' && echo "restarting $1"
    elif [ "$FORCE" = true ]; then
        delete "$1" "$(field uid "$pod")" && reason="it was restarted"
    else
        evict "$1" '&dryRun=All' && may_stop "$1" && evict "$1" '' && echo "restarting $1"
    fi
    return 1
}

trap 'exit 1' TERM
reported=0 servers_left=0
while :; do
    servers_were_left=$servers_left
    left=0 servers_left=0 reasons=
    for name in $NODES $SERVERS; do
        update "$name" && continue
        left=$((left + 1))
        [ $kind = storage ] || servers_left=$((servers_left + 1))
        [ $left -gt 3 ] || reasons="$reasons
  $name: $reason"
    done
    [ $left != 0 ] || break
    if [ $(($(date +%s) - reported)) -ge 30 ]; then
        printf '%s\n' "$left pods are left:$reasons"
        reported=$(date +%s)
    fi
    sleep 3
done
echo "all pods are up to date and ready"
