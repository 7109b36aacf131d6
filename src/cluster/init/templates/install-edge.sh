# shellcheck shell=bash
# The part of install.sh for `cluster init --address`.

# Set by machine.sh and address.sh.
declare address shared_address shared_port
# shellcheck source=/dev/null
. ./address.sh

check_shared_address() {
    [ -n "$shared_address" ] || return 0
    local family=-4 port
    [[ $address != *:* ]] || family=-6
    read -r _ interface _ < <(ip -o address show to "$address")
    ip "$family" route show match "$shared_address" dev "$interface" | grep -v ' via ' >/dev/null ||
        fail "the shared address $shared_address is not in the network of $interface ($address). Give 'holdfast cluster init'" \
            "another --address, or use a balancer of your own. Nothing was changed."
    ! systemctl is-active --quiet holdfast-haproxy || return 0
    for port in "$shared_port" 9002; do
        [ -z "$(ss -Hltn "sport = :$port")" ] ||
            fail "HAProxy needs port $port, which is in use ('ss -ltnp' shows by which program). Nothing was changed."
    done
}

# An edited holdfast.toml is kept. Without these settings, its gateway would fail the requests that it gets.
check_edge_settings() {
    local pattern planned=etc/holdfast/holdfast.toml
    for pattern in '^ *\[tls\]' '^ *client_address.*proxy-protocol' "^[^#]*[\"']${shared_address:-none}[\"'/]"; do
        if grep -qs "$pattern" "$planned" && ! grep -q "$pattern" "/$planned"; then
            fail "/$planned lacks the settings for HTTPS or --address. Copy [gateway] and [tls] from /$planned.new," \
                "run 'systemctl restart holdfast-cluster', then run this script again"
        fi
    done
    if [ -n "$shared_address" ] && grep -q '^ *\[tls\]' "/$planned" && ! grep -q '^\[tls\]' "$planned"; then
        fail "this machine serves HTTPS, but HAProxy would expect HTTP: give 'holdfast cluster init' --https too"
    fi
}

install_shared_address() {
    local program missing=()
    if [ -z "$shared_address" ]; then
        [ ! -e /etc/systemd/system/holdfast-keepalived.service ] ||
            systemctl disable --quiet --now holdfast-keepalived holdfast-haproxy
        return
    fi
    for program in haproxy keepalived; do
        command -v "$program" >/dev/null || missing+=("$program")
    done
    if [ ${#missing[@]} -gt 0 ]; then
        echo "Installing ${missing[*]}"
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -qqy --no-install-recommends "${missing[@]}"
        systemctl disable --quiet --now "${missing[@]}"
    fi
    sed "s/@INTERFACE@/$interface/" keepalived.conf.in >etc/holdfast/keepalived.conf
    put usr/lib/holdfast/check-haproxy root 0755
    put etc/holdfast/haproxy.cfg root 0644
    put etc/systemd/system/holdfast-haproxy.service root 0644 holdfast-haproxy
    put etc/holdfast/keepalived.conf root 0644 holdfast-keepalived
    put etc/systemd/system/holdfast-keepalived.service root 0644 holdfast-keepalived
    # A reload keeps open connections.
    ! systemctl is-active --quiet holdfast-haproxy || systemctl reload holdfast-haproxy
    start holdfast-haproxy
    start holdfast-keepalived
}
