# shellcheck shell=bash
# The part of install.sh for PostgreSQL, Patroni and etcd.

# Set by machine.sh and install.sh.
declare name is_server database_revision new_database ORIGINALS etcd_client_url etcd_peer_url etcd_other_urls
declare -a drives planned_servers leaving_servers

DATABASE=/var/lib/holdfast-database

ask_etcd() {
    ETCDCTL_API=3 etcdctl --endpoints "${endpoints:-$etcd_other_urls}" --command-timeout 3s \
        --cacert etc/holdfast/database-authority.pem \
        --cert etc/holdfast/database/cert.pem --key etc/holdfast/database/key.pem "$@"
}

# etcd does not respond during an election.
retry() {
    for _ in 1 2 3 4 5; do
        if "$@" 2>/dev/null; then return; fi
        sleep 2
    done
    "$@"
}

has_used_drives() {
    local drive
    for drive in "${drives[@]}"; do
        if [ -e "$drive/holdfast-drive" ]; then return; fi
    done
    return 1
}

etcd_member() { grep -F ", $etcd_peer_url," <<<"$1" || true; }

has_taken_over() { grep -qsF "\"holdfast.single_site\": \"$name\"" "$DATABASE/postgresql/patroni.dynamic.json"; }

# Whether this machine must join a running database. Otherwise it is a member, or creates the database with the others.
must_join() {
    local members member
    if [ "$new_database" = false ] && [ -e "$DATABASE/joining" ]; then
        return 0
    elif [ -d "$DATABASE/etcd/member/wal" ]; then
        # Joining would discard the commits that only this server has.
        ! has_taken_over || return 1
        # A takeover or a change of servers may have removed it while it was off.
        ! etcd_is_healthy && members=$(ask_etcd member list 2>/dev/null) && [ -z "$(etcd_member "$members")" ] || return 1
        [ "$(installed_revision)" != "$database_revision" ] || [ -n "$(ask_etcd get /holdfast/takeovers)" ]
        return
    elif [ "$new_database" = false ] && [ "$database_revision" != 0 ]; then
        echo "$name joins the running database once all machines are installed. If the cluster has never run, or has" \
            "lost all its database servers, run this script with --new-database instead."
        return 0
    elif [ "$new_database" = false ] && has_used_drives; then
        members=$(retry ask_etcd member list 2>/dev/null) ||
            fail "$name has used drives but no database, and the other database machines do not respond." \
                "Start them, then run this script again. If the database is lost on all of them, run it with" \
                "--new-database and recover the metadata with recover-backup. If the drives are from an earlier cluster, empty them."
    elif ! members=$(ask_etcd member list 2>/dev/null); then
        # In a new cluster, etcd responds only when two machines are installed.
        [ "$new_database" = false ] || refuse_second_database
        return 1
    fi
    member=$(etcd_member "$members")
    # Only a member that has run has a client address.
    [ -z "$member" ] || [[ $member = *"$etcd_client_url"* ]] || return 1
    echo "$name was reinstalled: it joins the database cluster again, and the leader stays where it is."
}

refuse_second_database() {
    local entry server host
    for entry in "${planned_servers[@]}" "${leaving_servers[@]}"; do
        read -r server host _ <<<"$entry"
        ! is_listening "$host" 5432 ||
            fail "$server runs this cluster's database, and --new-database would create a second one: omit the option"
    done
}

etcd_is_healthy() { endpoints=$etcd_client_url ask_etcd endpoint health >/dev/null 2>&1; }

# Without this member, etcd needs the others. Former servers don't count: they may be dead.
print_etcd_obstacles() {
    local entry server host members
    etcd_is_healthy && members=$(endpoints=$etcd_client_url ask_etcd member list 2>/dev/null) || return 0
    for entry in "${planned_servers[@]}"; do
        read -r server host _ <<<"$entry"
        [[ $members != *"https://$host:2379"* ]] || endpoints=https://$host:2379 ask_etcd endpoint health >/dev/null 2>&1 ||
            echo "obstacle: etcd does not work on $server, and would lose its majority"
    done
}

# A reload keeps the leader in place. `systemctl reload` may fail if the unit was edited.
reload_patroni() {
    if [ -e "$ORIGINALS/restart-patroni-settings" ] && systemctl is-active --quiet holdfast-patroni; then
        systemctl kill --kill-whom=main --signal=HUP holdfast-patroni
    fi
}

# update_patroni_lines START...: gives the installed settings the folder's lines that begin so, even if the file was edited.
update_patroni_lines() {
    local start line copy file=etc/holdfast/database/patroni.yaml
    local original=$ORIGINALS/${file//\//_}
    for start; do
        line=$(grep "^$start" "$file")
        if ! grep -qs "^$start" "/$file" || ! grep -qs "^$start" "$original" || grep -qxF "$line" "$original"; then continue; fi
        needs_restart patroni-settings
        for copy in "/$file" "$original"; do
            LINE=$line awk -v start="$start" '{ print index($0, start) == 1 ? ENVIRON["LINE"] : $0 }' "$copy" >updated
            replace updated "$copy" "$(stat -c %U "$copy")" 0600
        done
    done
}

update_patroni_passwords() { update_patroni_lines '    superuser: {' '    replication: {'; }

install_passwords() {
    update_patroni_passwords
    reload_patroni
    systemctl try-restart holdfast-database-monitor
    echo "$name has the new passwords."
}

start_member() {
    local was_healthy=false
    if systemctl is-active --quiet holdfast-etcd && etcd_is_healthy; then was_healthy=true; fi
    start holdfast-etcd
    [ "$was_healthy" = false ] || retry retry etcd_is_healthy ||
        fail "etcd does not work after its restart. Before you install another machine, check: journalctl -u holdfast-etcd"
    reload_patroni
    rm -f "$ORIGINALS/restart-patroni-settings"
    start holdfast-patroni
}

# membership.py starts the services of a machine that joins, and stops those of one that leaves.
start_database() {
    if [ "$is_server" = false ]; then
        [ -e "$DATABASE/leaving" ] || [ -e "$DATABASE/joining" ] || start_member
    elif must_join; then
        touch "$DATABASE/joining"
        rm -f "$DATABASE/leaving"
        systemctl disable --quiet --now holdfast-patroni
        systemctl try-restart holdfast-etcd
        rm -f "$ORIGINALS"/restart-{holdfast-etcd,holdfast-patroni,patroni-settings}
    else
        rm -f "$DATABASE/leaving" "$DATABASE/joining"
        [ -d "$DATABASE/etcd/member/wal" ] || rm -f "$DATABASE/rejoin.env"
        start_member
    fi
    start holdfast-membership
}

# The programs come with the package or the archive. With a package of 0.16, the installed ones stay.
find_database_programs() {
    [ -d etc/holdfast/database ] || return 0
    for deploy_programs in /usr{,/local}/share/holdfast/database/deploy; do
        [ ! -x "$deploy_programs" ] || return 0
    done
    deploy_programs=
    [ -e /usr/local/lib/holdfast/membership.py ] ||
        fail "the Holdfast package is older than this folder: install the current one, or the folder share of its archive," \
            "then run this script again. Nothing was changed."
}

install_monitor() {
    put etc/systemd/system/holdfast-database-monitor.service root 0644 holdfast-database-monitor
    put usr/local/sbin/holdfast-database root 0755
    # It reads Patroni's settings at its start.
    [ ! -e "$ORIGINALS/restart-patroni-settings" ] || needs_restart holdfast-database-monitor
    start holdfast-database-monitor
}

install_database() {
    local file problem
    [ -d etc/holdfast/database ] || return 0
    # It must not act on the earlier plan meanwhile.
    [ ! -e /etc/systemd/system/holdfast-membership.service ] || systemctl disable --quiet --now holdfast-membership
    # A former server runs until it has left.
    [ "$is_server" = true ] || [ -d "$DATABASE/etcd" ] || return 0
    bash ./install-packages.sh
    # On a disk of its own, the database outlives the system and the id of its user.
    [ ! -d "$DATABASE" ] || [ "$(stat -Lc %U "$DATABASE")" = postgres ] || chown -RH postgres: "$DATABASE"
    install -d -o postgres -g postgres -m 0700 /etc/holdfast/database "$DATABASE"
    put etc/holdfast/database-authority.pem root 0644 holdfast-etcd
    ln -sf ../database-authority.pem "$(sed -n 's/^  cafile: //p' etc/holdfast/database/patroni.yaml)"
    put etc/holdfast/database/cert.pem postgres 0600 holdfast-etcd
    for file in key.pem create.sql membership.json; do
        put "etc/holdfast/database/$file" postgres 0600
    done
    put etc/holdfast/database/etcd.env postgres 0600 holdfast-etcd
    put etc/systemd/system/holdfast-etcd.service root 0644 holdfast-etcd
    # After a takeover, the other site's member is outdated. Patroni learns of new members from this one.
    if has_taken_over; then
        edit etc/holdfast/database/patroni.yaml "s|^  hosts: .*|  hosts: [\"${etcd_client_url#https://}\"]|"
    fi
    # A reload does not change which members of etcd Patroni uses.
    if grep -q use_proxies etc/holdfast/database/patroni.yaml && ! grep -qs use_proxies /etc/holdfast/database/patroni.yaml; then
        needs_restart holdfast-patroni
    fi
    update_patroni_passwords
    update_patroni_lines '  cafile: '
    put etc/holdfast/database/patroni.yaml postgres 0600 patroni-settings
    # A restart would move the leader.
    ! would_restart holdfast-patroni etc/systemd/system/holdfast-patroni.service || [ -e "$ORIGINALS/restart-holdfast-patroni" ] ||
        echo "The unit holdfast-patroni has changed. That takes full effect at its next start, such as after a reboot."
    put etc/systemd/system/holdfast-patroni.service root 0644
    put usr/local/sbin/holdfast-patronictl root 0755
    [ -z "$deploy_programs" ] || "$deploy_programs"
    put etc/systemd/system/holdfast-membership.service root 0644
    [ -e "$DATABASE/postgresql/PG_VERSION" ] ||
        problem=$(/usr/bin/python3 /usr/local/lib/holdfast/membership.py match-postgresql 2>&1) || fail "$problem"
    install_monitor
    start_database
}
