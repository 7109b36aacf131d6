#!/usr/bin/env bash
# Installs PostgreSQL and etcd from the distribution, and Patroni from PyPI. install.sh runs this script.
# It starts no service, and needs no network if everything is installed.
set -euo pipefail
umask 022

# Quorum commit needs Patroni 4. Debian 12 has 3.0. The list has all dependencies, so that every machine gets the tested ones:
#   echo 'patroni[etcd3,psycopg2-binary]==VERSION' | uv pip compile --universal --python-version 3.11 --no-annotate -
PATRONI=(
    patroni==4.1.6 certifi==2026.10.19.post1 charset-normalizer==3.5.3 click==8.5.1 dnspython==2.9.2 idna==3.22
    prettytable==3.19.0 psutil==7.2.2 psycopg2-binary==2.9.13 py-consul==1.8.0 python-dateutil==4.0.0 python-etcd==0.4.5
    pyyaml==6.0.5 requests==2.34.2 tzdata==2026.6 urllib3==2.8.1 wcwidth==0.9.7 ydiff==1.4.2
)
PREFIX=/opt/holdfast-patroni

is_installed() { [ "$(dpkg-query -Wf '${db:Status-Status}' "$1" 2>/dev/null)" = installed ]; }

missing=()
for package in postgresql etcd-server etcd-client python3-venv; do
    is_installed "$package" || missing+=("$package")
done
if [ ${#missing[@]} -gt 0 ]; then
    echo "Installing ${missing[*]}"
    # Both packages would start a server of their own, on the ports that the cluster needs.
    if ! is_installed postgresql; then
        mkdir -p /etc/postgresql-common/createcluster.d
        echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/holdfast.conf
    fi
    is_installed etcd-server || systemctl mask --quiet etcd.service
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -qqy --no-install-recommends "${missing[@]}"
fi

# A new release of Debian brings another Python, which does not find the installed Patroni.
has_patroni() { "$PREFIX/bin/python" -c 'import patroni' 2>/dev/null; }
is_current() { [ "$(cat "$1/installed" 2>/dev/null)" = "${PATRONI[*]}" ]; }

if is_current "$PREFIX" && has_patroni; then
    rm -rf "$PREFIX/pending"
elif has_patroni && systemctl is-active --quiet holdfast-patroni; then
    # A running Patroni loads its files again to start PostgreSQL, and hangs if they are of another version.
    if ! is_current "$PREFIX/pending"; then
        echo "Downloading ${PATRONI[0]} from PyPI. The service holdfast-patroni installs it at its next start."
        rm -rf "$PREFIX"/pending{,.new}
        "$PREFIX/bin/pip" wheel -qq --disable-pip-version-check --no-deps --use-pep517 --wheel-dir "$PREFIX/pending.new" "${PATRONI[@]}"
        echo "${PATRONI[*]}" >"$PREFIX/pending.new/installed"
        sync "$PREFIX"/pending.new/*
        mv "$PREFIX/pending.new" "$PREFIX/pending"
    fi
else
    echo "Installing ${PATRONI[0]} from PyPI into $PREFIX"
    rm -rf "$PREFIX/installed" "$PREFIX/pending"
    /usr/bin/python3 -m venv "$PREFIX"
    "$PREFIX/bin/pip" install -qq --disable-pip-version-check --no-deps "${PATRONI[@]}"
    "$PREFIX/bin/pip" check --disable-pip-version-check
    echo "${PATRONI[*]}" >"$PREFIX/installed"
fi

# The link stays when a newer PostgreSQL is installed, which could not read the data folder.
if [ ! -L "$PREFIX/postgresql" ]; then
    newest=$(printf '%s\n' /usr/lib/postgresql/*/bin/initdb | sort -V | tail -1)
    ln -s "${newest%/bin/initdb}" "$PREFIX/postgresql"
fi
# Otherwise `apt autoremove` would remove this version once Debian has a newer one.
package=postgresql-$(basename "$(readlink "$PREFIX/postgresql")")
[ -z "$(apt-mark showauto "$package")" ] || apt-mark manual "$package" >/dev/null
