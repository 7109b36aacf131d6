# shellcheck shell=bash
# The last line calls the actions by name.
# shellcheck disable=SC2317
# What `holdfast cluster apply` and `recover` do on a machine. The arguments are an action and its own arguments.
# bash reads this script from standard input, and the action reads the rest. So the last line must stay the last.
set -euo pipefail
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
INSTALLED=/etc/holdfast/.installed
# Exists from before a change of a serving machine until it serves again.
MUST_SERVE=$INSTALLED/must-serve

fail() {
    printf 'error: %s\n' "$*" >&2
    exit 1
}

# greet ADDRESS: the only action that runs as the operator's user.
do_greet() {
    if ! command -v ip >/dev/null; then
        echo no-ip
    elif [ -n "$1" ] && [ -z "$(ip -o address show to "$1")" ]; then
        echo other-address
    elif [ "$(id -u)" = 0 ]; then
        echo root
    elif ! command -v sudo >/dev/null; then
        echo no-sudo
    elif sudo -k -n true 2>/dev/null; then
        echo sudo
    else
        echo sudo-with-password
    fi
}

is_serving() { systemctl is-active --quiet holdfast-cluster && timeout 20 holdfast admin ready >/dev/null 2>&1; }

version() { holdfast --version 2>/dev/null | cut -d ' ' -f 2; }

# describe NAME DRIVE...
do_describe() {
    local drive home
    home=$(getent passwd "${SUDO_USER:-root}" | cut -d : -f 6)
    echo
    echo "identity: $(head -n 1 /etc/holdfast/cluster-machine 2>/dev/null)"
    echo "version: $(version)"
    echo "architecture: $(dpkg --print-architecture 2>/dev/null)"
    ! systemctl is-active --quiet holdfast-cluster || echo "running: yes"
    [ ! -e "$MUST_SERVE" ] || is_serving || echo "broken: yes"
    echo "applied: $(cat "$INSTALLED/applied" 2>/dev/null)"
    [ ! -e "$home/$1/machine.sh" ] || echo "leftover: $home/$1"
    for drive in "${@:2}"; do
        # A disk may hang.
        ! timeout -s KILL 5 test -e "$drive/holdfast-drive" || echo "used-drives: yes"
    done
    echo "plan-copy:"
    [ ! -e /etc/holdfast/plan-copy ] || cat /etc/holdfast/plan-copy
}

do_admin() { holdfast admin "$@"; }

# ready [--writes]
do_ready() {
    local reasons
    reasons=$(timeout 20 holdfast admin ready "$@" 2>&1) || fail "$(sed -n 's/^! //p' <<<"$reasons" | paste -sd ';' | grep . || echo "$reasons")"
    rm -f "$MUST_SERVE"
}

do_serves_again() { [ ! -e "$MUST_SERVE" ] || do_ready "$@"; }

# note_applied DIGEST
do_note_applied() { echo "$1" >"$INSTALLED/applied"; }

# The files that the machine uses, which may differ from its copy of the plan.
do_keys() {
    local file
    for file in environment peers/authority.pem peers/revoked; do
        printf '\0'
        [ ! -e "/etc/holdfast/$file" ] || cat "/etc/holdfast/$file"
    done
}

# Statements may contain passwords, so neither the log nor an error quotes them.
as_superuser() {
    cd /
    timeout 60 runuser -u postgres -- env PGOPTIONS='-c log_statement=none -c log_min_error_statement=panic -c log_min_duration_statement=-1' \
        /opt/holdfast-patroni/postgresql/bin/psql -XAtq -v ON_ERROR_STOP=1 -v VERBOSITY=terse -h /run/postgresql -d holdfast "$@"
}

# sql_on_leader <STATEMENTS
do_sql_on_leader() {
    [ "$(as_superuser -c 'SELECT pg_is_in_recovery()' </dev/null)" = f ] || fail "it is not the leader"
    as_superuser --single-transaction -f -
}

apt_install() {
    DEBIAN_FRONTEND=noninteractive apt-get install -qy -o Dpkg::Options::=--force-confold -o DPkg::Lock::Timeout=300 "$1"
}

# install_package VERSION
install_package() {
    # A new system may have no lists of packages yet.
    if ! { apt_install "$work/holdfast.deb" || { apt-get update -q && apt_install "$work/holdfast.deb"; }; } >"$work/apt" 2>&1; then
        tail -n 20 "$work/apt"
        fail "apt can't install the package"
    fi
    grep '^warning: ' "$work/apt" || true
    hash -r
    [ "$(version)" = "$1" ] || fail "the package is installed, but $(command -v holdfast) is release $(version): remove that file"
}

# begin_work PARENT
begin_work() {
    exec 9>/run/holdfast-apply.lock
    flock -n 9 || fail "another 'holdfast cluster apply' is at work on this machine, or an interrupted one is finishing its step"
    work=$(mktemp -d -p "$1" holdfast-apply.XXXXXX)
    trap 'rm -rf "$work"' EXIT
}

expect_to_serve() { [ ! -d "$INSTALLED" ] || ! is_serving || touch "$MUST_SERVE"; }

# If the connection breaks, tee keeps reading, so that the step is not cut off.
to_the_end() { "$@" </dev/null 2>&1 9>&- | tee -p "$work/log"; }

# package VERSION <PACKAGE
do_package() {
    begin_work /var/tmp
    chmod 0755 "$work"
    cat >"$work/holdfast.deb"
    expect_to_serve
    to_the_end install_package "$1"
}

# install OPTION... <ARCHIVE. /run is in memory, so the keys reach no disk.
do_install() {
    begin_work /run
    mkdir "$work/folder"
    tar -x --no-same-owner -m -C "$work/folder"
    [[ $* = --check || $* = --trust || $* = --passwords ]] || expect_to_serve
    to_the_end env HOLDFAST_BY_APPLY=yes bash "$work/folder/install.sh" "$@"
}

{ "do_$1" "${@:2}"; exit; }
