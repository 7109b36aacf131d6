# shellcheck shell=bash
# The part of install.sh that keeps a machine's list of database servers right while servers join and leave.
# The folder names only the planned servers. Until `install.sh --finish`, the former ones are added to it here.

# Set by machine.sh and install.sh. A server is "NAME HOST SITE", and a former one "NAME HOST SITE SHARED_SITE".
declare name database_revision IDENTITY ORIGINALS
declare -a planned_servers former_servers

installed_revision() { cat "$ORIGINALS/database-revision" 2>/dev/null || echo 0; }

check_revision() {
    [ "$(installed_revision)" -le "$database_revision" ] ||
        fail "this folder has an older list of database servers than this machine. Copy the current folder" \
            "from where you run 'holdfast cluster init'. Nothing was changed."
}

record_revision() {
    echo "$database_revision" >database-revision
    replace database-revision "$ORIGINALS/database-revision" root 0600
    # The install.sh of earlier releases knows no revisions, but refuses a machine with a second line here.
    if [ "$database_revision" != 0 ]; then
        { head -n 1 "$IDENTITY" && echo "database servers changed"; } >identity
        replace identity "$IDENTITY" root 0644
    fi
}

# is_listening HOST PORT
is_listening() { timeout 3 bash -c ": </dev/tcp/${1//[][]/}/$2" 2>/dev/null; }

runs_database() { is_listening "$1" 5432 || is_listening "$1" 2379; }

# Whether the installed settings name HOST. A new machine has none, and checks whether HOST still runs the database.
uses_server() {
    if [ -s /etc/holdfast/environment ]; then
        grep -qF -e "@$1:5432" -e ",$1:5432" /etc/holdfast/environment
    elif [ -e /etc/holdfast/database/patroni.yaml ]; then
        grep -qF " ${1//[][]/}/" /etc/holdfast/database/patroni.yaml
    else
        runs_database "$1"
    fi
}

find_leaving_servers() {
    local server host
    leaving_servers=()
    for server in "${former_servers[@]}"; do
        read -r _ host _ <<<"$server"
        if uses_server "$host"; then leaving_servers+=("$server"); fi
    done
}

edit() { [ ! -e "$1" ] || sed -i "$2" "$1"; }

add_leaving_servers() {
    local entry server host site shared_site network rule patroni=etc/holdfast/database/patroni.yaml
    for entry in "${leaving_servers[@]}"; do
        read -r server host site shared_site <<<"$entry"
        edit etc/holdfast/environment "/^HOLDFAST_METADATA_URL=/s|:5432/|:5432,$host:5432/|"
        edit etc/holdfast/holdfast.toml "/^servers = /s|]\$|, { name = \"$server\", region = \"$site\", host = \"$host:5432\" }]|"
        # With the list, Holdfast would refuse writes, because a standby at the leader's site confirms commits.
        [ "$shared_site" = false ] || edit etc/holdfast/holdfast.toml '/^servers = /d'
        if [[ $host = *:* ]]; then network=${host//[][]/}/128; else network=$host/32; fi
        for rule in "replication replicator" "all postgres"; do
            edit "$patroni" "/hostssl holdfast /a\\    - hostssl $rule $network scram-sha-256"
        done
        grep -qs 'use_proxies: true' "$patroni" || edit "$patroni" "/^  hosts: /s|]\$|, \"$host:2379\"]|"
    done
}

# Prints what the change of servers waits for, or nothing.
unfinished_step() {
    local entry server host
    for entry in "${planned_servers[@]}"; do
        read -r server host _ <<<"$entry"
        is_listening "$host" 5432 || { echo "$server does not run the database yet" && return; }
    done
    for entry in "${leaving_servers[@]}"; do
        read -r server host _ <<<"$entry"
        ! runs_database "$host" || { echo "$server has not left the database yet" && return; }
    done
    ! systemctl is-active --quiet holdfast-membership || [ ! -s /run/holdfast-membership ] ||
        echo "$name reports: $(cat /run/holdfast-membership)"
}

finish_change() {
    local step shown='' deadline=$((SECONDS + 600))
    [ "$(installed_revision)" = "$database_revision" ] ||
        fail "first run install.sh without --finish on every machine. Nothing was changed."
    while step=$(unfinished_step) && [ -n "$step" ]; do
        [ "$step" = "$shown" ] || echo "waiting: $step. Its log says why: journalctl -u holdfast-membership -u holdfast-patroni"
        shown=$step
        [ $SECONDS -lt $deadline ] ||
            fail "$step. Check that every machine has installed its current folder, then run this command again." \
                "Nothing was changed."
        sleep 3
    done
    leaving_servers=()
}

# update_line FILE START [SECTION]: if the line that begins with START has changed in the folder, changes it in the
# installed file too, even if that was edited. A line that is new goes below the line SECTION.
update_line() {
    local file line original=$ORIGINALS/${1//\//_}
    [ -e "$original" ] && [ -e "/$1" ] && ! cmp -s "$original" "/$1" || return 0
    line=$(grep "^$2" "$1" || true)
    [ "$line" != "$(grep "^$2" "$original" || true)" ] || return 0
    needs_restart holdfast-cluster
    for file in "/$1" "$original"; do
        LINE=$line awk -v start="$2" -v section="${3:-}" '
            # A list that was written by hand may span lines.
            index($0, start) == 1 { if (section == "") print ENVIRON["LINE"]; else in_list = 1; if (!in_list) next }
            in_list { in_list = $0 !~ /][ \t\r]*(#.*)?$/; next }
            { print }
            section != "" && index($0, section) == 1 && ENVIRON["LINE"] != "" { print ENVIRON["LINE"] }
        ' "$file" >updated
        replace updated "$file" root "$(stat -c %a "$file")"
    done
}

update_edited_server_lists() {
    [ "$database_revision" != 0 ] || return 0
    update_line etc/holdfast/holdfast.toml 'servers = ' '[metadata]'
}

print_next_step() {
    if [ ${#leaving_servers[@]} -gt 0 ]; then
        echo "The database moves once all machines are installed. Then run on each: sudo $name/install.sh --finish"
    else
        echo "When all machines are installed, run the 'holdfast admin apply' that 'holdfast cluster init' printed."
    fi
}
