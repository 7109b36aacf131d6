#!/usr/bin/env bash
# Installs this folder on the machine that it was written for, and starts the services. Run it as root.
# Running it again is safe: it keeps all data and every file that you edited on the machine.
#
# usage: install.sh [--finish | --new-database | --check | --trust | --passwords]
#   --finish        drop former database servers from the settings, once they have left
#   --new-database  create an empty database instead of joining one
#   --check         change nothing, and print what would restart
#   --trust         only add this folder's authority to the trusted ones
#   --passwords     only give Patroni this folder's passwords
set -euo pipefail
# Some files are adapted to the state of the cluster, in a private copy of the folder.
copy=$(mktemp -d -p /run 2>/dev/null || mktemp -d)
trap 'rm -rf "$copy"' EXIT
cp -r "$(dirname "$(readlink -f "$0")")" "$copy/folder"
cd "$copy/folder"
PATH=$PATH:/usr/sbin:/sbin
umask 022

# Set by machine.sh.
declare cluster_id name address shared_disk runs_holdfast is_server has_new_authority
declare -a drives leaving_servers master_key_ids
# shellcheck source=/dev/null
. ./machine.sh
# shellcheck source=src/cluster/init/templates/install-database.sh
. ./install-database.sh
# shellcheck source=src/cluster/init/templates/install-servers.sh
. ./install-servers.sh
# shellcheck source=src/cluster/init/templates/install-edge.sh
. ./install-edge.sh

# Says which machine of which cluster this is.
IDENTITY=/etc/holdfast/cluster-machine
# The files as they were last installed, to recognize edits.
ORIGINALS=/etc/holdfast/.installed

is_by_apply() { [ -n "${HOLDFAST_BY_APPLY:-}" ]; }

fail() {
    local message=$*
    ! is_by_apply || message=${message//this script again/"'holdfast cluster apply' again"}
    printf 'error: %s\n' "$message" >&2
    exit 1
}

case "$*" in
"" | --finish | --check | --trust | --passwords) new_database=false ;;
--new-database) new_database=true ;;
*) fail "usage: install.sh [--finish | --new-database | --check | --trust | --passwords]" ;;
esac

is_installed() { [ -e "$IDENTITY" ]; }

check_machine() {
    [ "$(id -u)" = 0 ] || fail "this script must run as root: use sudo"
    [ -d /run/systemd/system ] || fail "systemd is not running on this machine"
    command -v ip >/dev/null || fail "the program ip is missing: install the package iproute2"
    [ -n "$(ip -o address show to "$address")" ] ||
        fail "this folder is for $name ($address), and this machine does not have that address." \
            "Run each folder on its own machine. Nothing was changed."
    if ! systemctl cat holdfast-cluster >/dev/null 2>&1 || ! getent passwd holdfast >/dev/null; then
        fail "the Holdfast package is missing or too old: install it, then run this script again"
    fi
    if is_installed; then
        [ "$(head -n 1 "$IDENTITY")" = "$cluster_id $name" ] ||
            fail "this machine belongs to another cluster than this folder. To change a cluster, run" \
                "'holdfast cluster init' with the folder that created it, which 'holdfast cluster recover' can rebuild." \
                "Nothing was changed."
        [ -d /etc/holdfast/database ] || check_database_ports
        return
    fi
    if [ -n "$(ls -A /var/lib/holdfast 2>/dev/null)" ] || [ -s /etc/holdfast/environment ]; then
        fail "this machine already has a Holdfast store or its keys (/var/lib/holdfast, /etc/holdfast/environment)." \
            "To make it part of a cluster, see cluster.md in the manual. Nothing was changed."
    fi
    [ "$runs_holdfast" = false ] || check_ports 9000 9001 9100
    check_database_ports
}

# Not an error: a virtual machine or a container may get its time from its host.
check_clock() {
    [ "$(timedatectl show --property=NTPSynchronized --value 2>/dev/null)" = yes ] ||
        echo "warning: the clock of $name is not synchronised, and shows $(date -u '+%F %T') UTC. Requests fail when it is" \
            "15 minutes wrong. Install systemd-timesyncd or chrony, then check with 'timedatectl'." >&2
}

check_database_ports() { [ "$is_server" = false ] || check_ports 2379 2380 5432 8008; }

check_ports() {
    local port
    for port; do
        [ -z "$(ss -Hltn "sport = :$port")" ] ||
            fail "port $port is in use on this machine ('ss -ltnp' shows by which program). Nothing was changed."
    done
}

# Prints why FOLDER can't be a drive, or nothing.
drive_problem() {
    if [ -e "$1/holdfast-drive" ]; then
        return
    elif [ ! -d "$1" ]; then
        [ "$shared_disk" = true ] || echo "does not exist: mount a disk there"
    elif [ "$shared_disk" != true ] && [ "$(stat -Lc %d "$1")" = "$(stat -c %d /)" ]; then
        echo "is on the system disk: mount a disk there, or give 'holdfast cluster init' --shared-disk for a trial"
    elif [ -n "$(find -H "$1" -mindepth 1 -maxdepth 1 ! -name lost+found -print -quit)" ]; then
        echo "holds other files: name an empty folder on that disk"
    fi
}

# A dead disk must not block a later run, which may bring new certificates.
check_drives() {
    local drive problem
    usable_drives=()
    for drive in "${drives[@]}"; do
        problem=$(drive_problem "$drive")
        if [ -z "$problem" ]; then
            usable_drives+=("$drive")
        elif is_installed; then
            echo "warning: drive $drive $problem" >&2
        else
            fail "drive $drive $problem. Nothing was changed."
        fi
    done
}

prepare_drives() {
    local drive
    for drive in "${usable_drives[@]}"; do
        mkdir -p "$drive"
        # After a reinstall of the system, the user has another id.
        [ "$(stat -Lc %U "$drive")" = holdfast ] || chown -RH holdfast: "$drive"
        runuser -u holdfast -- test -w "$drive" ||
            fail "the user holdfast can't write to $drive: check the permissions of the folders above it"
    done
}

# replace FILE TARGET OWNER MODE
replace() {
    install -D -o "$3" -g "$3" -m "$4" "$1" "$2.tmp"
    sync "$2.tmp"
    mv "$2.tmp" "$2"
}

# On disk, so that the next run restarts the service if this one is interrupted.
needs_restart() { touch "$ORIGINALS/restart-$1"; }

# put FILE OWNER MODE [SERVICE]: installs FILE below /, unless it was edited there. SERVICE must restart if it changed.
put() {
    local file=$1 target=/$1 original=$ORIGINALS/${1//\//_}
    if cmp -s "$file" "$target"; then
        rm -f "$target.new"
    elif [ ! -e "$target" ] || [ ! -e "$original" ] || cmp -s "$original" "$target"; then
        [ -z "${4:-}" ] || needs_restart "$4"
        replace "$file" "$target" "$2" "$3"
    elif ! cmp -s "$file" "$original"; then
        replace "$file" "$target.new" "$2" "$3"
        echo "warning: $target was edited on this machine and is kept. Merge $target.new into it, and delete that file." >&2
    fi
    replace "$file" "$original" root 0600
}

start() {
    systemctl daemon-reload
    systemctl enable --quiet "$1"
    if [ -e "$ORIGINALS/restart-$1" ]; then systemctl restart "$1"; else systemctl start "$1"; fi
    rm -f "$ORIGINALS/restart-$1"
}

# would_restart SERVICE FILE...
would_restart() {
    local file
    systemctl is-active --quiet "$1" || return 1
    [ ! -e "$ORIGINALS/restart-$1" ] || return 0
    for file in "${@:2}"; do
        # The file of an earlier install may have been edited, or deleted.
        [ ! -e "$file" ] || { [ -e "/$file" ] && cmp -s "$file" "$ORIGINALS/${file//\//_}"; } || return 0
    done
    return 1
}

# `holdfast cluster apply` reads these lines.
print_check() {
    local server file
    ! would_restart holdfast-cluster etc/holdfast/{environment,holdfast.toml} || echo "restarts: holdfast-cluster"
    if would_restart holdfast-etcd etc/holdfast/{database-authority.pem,database/{etcd.env,cert.pem}} etc/systemd/system/holdfast-etcd.service; then
        echo "restarts: holdfast-etcd"
        print_etcd_obstacles
    fi
    for server in "${leaving_servers[@]}"; do echo "leaving: ${server%% *}"; done
    for file in /etc/holdfast/{,database/}*.new /etc/systemd/system/holdfast-*.new; do
        [ ! -e "$file" ] || echo "unmerged: $file"
    done
}

has_newer_certificates() {
    local revision=etc/holdfast/peers/revision
    [ -s "/$revision" ] && [ -s "$revision" ] && [ "$(cut -d ' ' -f 1 "/$revision")" -gt "$(cut -d ' ' -f 1 "$revision")" ]
}

# The first one in the folder's file has issued the folder's certificates.
trusts_issuer() {
    local file=etc/holdfast/peers/authority.pem
    [ ! -e "/$file" ] || [ ! -e "$file" ] || [[ $(<"/$file") = *"$(sed '/END CERTIFICATE/q' "$file")"* ]]
}

trust_issuer() {
    local file=etc/holdfast/peers/authority.pem
    if ! trusts_issuer; then
        sed '/END CERTIFICATE/q' "$file" | cat - "/$file" >trusted
        replace trusted "/$file" holdfast 0600
    fi
    echo "$name trusts the new authority."
}

# The other machines would refuse a certificate from an authority that they don't know.
check_trust() {
    [ "$has_new_authority" = false ] || trusts_issuer ||
        fail "this folder was recovered, and the machines don't trust its authority yet: run 'holdfast cluster apply'." \
            "Nothing was changed."
}

master_keys() { sed -n 's/^ *HOLDFAST_MASTER_KEYS *=//p' "$1" | tail -n 1 | tr -d "\"' \r" | tr , '\n'; }

# This machine's file may be the last copy of a key.
check_master_keys() {
    local file=etc/holdfast/environment keys id problem=
    [ -s "/$file" ] && [ -e "$file" ] && grep -qvxFf <(master_keys "$file" && echo) <(master_keys "/$file") || return 0
    keys=$(timeout 60 holdfast admin --json master-key list 2>/dev/null) || problem="a master key of $name that may be in use"
    while read -r id; do
        [[ " ${master_key_ids[*]} " = *" $id "* ]] || problem="the master key $id, which is in use or kept for a restore point"
    done < <(grep -o '"id":"[^}]*' <<<"$keys" | grep -v '"state":"retired"' | grep -E '"newest"|"(blobs|secrets)":[1-9]|"kept_for_restore_point":true' | cut -d '"' -f 4)
    [ -n "$problem" ] || return 0
    problem="the cluster's folder lacks $problem. Copy the missing keys from /$file on $name into HOLDFAST_MASTER_KEYS in the folder's file 'environment'."
    # An edit on the machine stays until the folder's keys change.
    if is_by_apply || [ "$(master_keys "$file")" != "$(master_keys "$ORIGINALS/${file//\//_}")" ]; then
        fail "$problem Nothing was changed."
    fi
    echo "warning: $problem" >&2
}

# For `holdfast cluster recover`. The first line is "revision = NUMBER".
save_plan() {
    local file=etc/holdfast/plan-copy installed planned
    [ -e "$file" ] || return 0
    installed=$(sed -n '1s/^revision = \([0-9]*\)$/\1/p' "/$file" 2>/dev/null || true)
    read -r _ _ planned <"$file"
    if [ "${installed:-0}" -gt "$planned" ] && ! is_by_apply; then
        echo "warning: this folder is from an older plan than the one that $name had. Install the current folder." >&2
    else
        replace "$file" "/$file" root 0600
    fi
}

install_certificates() {
    local file
    if has_newer_certificates; then
        echo "warning: the certificates and revocations on this machine are newer than this folder's, and are kept." >&2
        return
    fi
    # The cluster has renewed the installed certificate, but not this one.
    file=etc/holdfast/peers/cert.pem
    if [ -e "/$file" ] && ! cmp -s "$file" "/$file" && command -v openssl >/dev/null; then
        openssl x509 -in "$file" -checkend 0 >/dev/null ||
            fail "this folder's certificates expired before they were installed. Run 'holdfast admin certs renew'" \
                "where you ran 'holdfast cluster init', and follow its instructions"
    fi
    install -d -o holdfast -g holdfast -m 0700 /etc/holdfast/peers
    # Holdfast loads new certificates without a restart.
    for file in etc/holdfast/peers/*; do
        replace "$file" "/$file" holdfast 0600
    done
}

install_holdfast() {
    local variable
    install_certificates
    [ ! -e etc/holdfast/database-authority.pem ] || put etc/holdfast/database-authority.pem root 0644
    [ ! -e etc/holdfast/https.pem ] || put etc/holdfast/https.pem holdfast 0600
    update_edited_server_lists
    for variable in HOLDFAST_{ACCESS_KEY,SECRET_KEY,MASTER_KEYS,METADATA_URL}; do update_line etc/holdfast/environment "$variable="; done
    put etc/holdfast/environment root 0600 holdfast-cluster
    put etc/holdfast/holdfast.toml root 0644 holdfast-cluster
    # `cluster apply` can't know whether a new file is applied by hand.
    is_by_apply || cmp -s {,/}etc/holdfast/cluster.toml || rm -f "$ORIGINALS/applied"
    put etc/holdfast/cluster.toml root 0644
    # The service of a one-machine store would compete with it at boot.
    systemctl disable --quiet holdfast
    start holdfast-cluster
}

# Catches a service that exits at once, as after a mistake in its settings.
check_started() {
    for _ in $(seq 20); do
        [ -z "$(ss -Hltn 'sport = :9100')" ] || return 0
        sleep 0.5
    done
    # A large index takes longer to load.
    [ "$(systemctl show --value --property NRestarts holdfast-cluster)" != 0 ] || return 0
    journalctl --quiet --output cat --lines 5 _SYSTEMD_UNIT=holdfast-cluster.service >&2
    fail "Holdfast does not start: see its log above. Fix the cause, then run this script again"
}

is_serving() { timeout 20 holdfast admin ready >/dev/null 2>&1; }

# The next machine may restart only when this one serves again.
wait_until_serving() {
    local deadline=$((SECONDS + 120))
    is_serving || echo "Waiting until $name serves again."
    until is_serving; do
        [ $SECONDS -lt $deadline ] ||
            fail "$name is installed but does not serve. Before you install another machine, check: sudo holdfast admin ready"
        sleep 1
    done
    # The other machines check its drives every few seconds.
    sleep 5
}

process_id() { systemctl show --value --property MainPID holdfast-cluster; }

# An upgrade of the package may just have restarted it.
was_serving() {
    local deadline=$((SECONDS + 30))
    [ "$(process_id)" != 0 ] && has_used_drives || return 1
    until is_serving; do
        [ $SECONDS -lt $deadline ] || return 1
        sleep 1
    done
}

check_machine
check_revision
! is_by_apply || ! has_newer_certificates ||
    fail "$name has newer certificates than this folder. Use the copy of the folder that issued them, or check this" \
        "computer's clock, move the folder away and run 'holdfast cluster recover $name'."
if [ "$*" = --trust ]; then
    trust_issuer
    exit
fi
if [ "$*" = --passwords ]; then
    install_passwords
    exit
fi
check_master_keys
find_leaving_servers
[ "$*" != --finish ] || finish_change
add_leaving_servers
if [ "$runs_holdfast" = true ]; then check_shared_address; else drives=(); fi
check_drives
if [ "$*" = --check ]; then
    print_check
    exit
fi
check_clock
check_trust
find_database_programs
prepare_drives
if ! is_installed; then
    install -d -m 0700 "$ORIGINALS"
    [ ! -e /etc/holdfast/holdfast.toml ] || cp -p /etc/holdfast/holdfast.toml{,.before-cluster}
    echo "$cluster_id $name" >"$IDENTITY.tmp"
    mv "$IDENTITY.tmp" "$IDENTITY"
fi
save_plan
install_database
if [ "$runs_holdfast" = true ]; then
    serving_process=
    # `cluster apply` does its own waiting.
    if ! is_by_apply && was_serving; then serving_process=$(process_id); fi
    install_holdfast
    check_started
    check_edge_settings
    install_shared_address
    [ -z "$serving_process" ] || [ "$serving_process" = "$(process_id)" ] || wait_until_serving
fi
record_revision
echo "$name is installed and its services are started. Its log: journalctl -u 'holdfast*'"
is_by_apply || print_next_step
