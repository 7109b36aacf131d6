#!/bin/sh
# Writes a pod's configuration and peer credentials to /run/holdfast, which the Holdfast container reads.
# That container never mounts the peers Secret, so a storage node can't act as another process.
#
# usage: prepare.sh once | credentials | watch
set -eu
umask 077

write_config() {
    case $POD_IP in
    *:*) own="[$POD_IP]" any='[::]' ;;
    *) own=$POD_IP any=0.0.0.0 ;;
    esac
    sed "s/@POD_NAME@/$POD_NAME/; s/@POD_IP@/$own/; s/@ANY_IP@/$any/" "/etc/holdfast/chart/$CONFIG_FILE" \
        >/run/holdfast/holdfast.toml
}

# Writes the root authority of a generated Secret, which has only its key. A verifier uses only the name and the key of a
# root, so the certificates that pods derive are interchangeable. Each starts a new term of ten years.
derive_authority() {
    key=/etc/holdfast/peers/root-key.pem serial=4000000000000001
    cluster=holdfast-$(openssl pkey -in $key -pubout | sha256sum | cut -c-8)
    openssl req -x509 -config /dev/null -key $key -days 3650 -set_serial 0x$serial -subj "/O=Holdfast $cluster/CN=authority $serial" \
        -addext "subjectAltName=URI:spiffe://$cluster" -addext basicConstraints=critical,CA:TRUE,pathlen:1 \
        -addext keyUsage=critical,keyCertSign,cRLSign -addext subjectKeyIdentifier=none -addext authorityKeyIdentifier=none &&
        openssl pkey -in $key
}

# Issues credentials when the Secret has changed, and each month: a certificate is valid for a year.
issue_credentials() {
    version=$({ date +%Y-%m && cat /etc/holdfast/peers/*; } | sha256sum)
    [ "$version" != "$(cat /tmp/issued 2>/dev/null)" ] || return 0
    # `set -e` does not apply when the caller checks the status.
    rm -rf /tmp/certs && mkdir -p /tmp/certs /run/holdfast/peers && cp -L /etc/holdfast/peers/* /tmp/certs/ || return 1
    if [ "$PEERS_FILE" != secret ] && [ ! -e "/tmp/certs/$PEERS_FILE" ] && [ -e /tmp/certs/root-key.pem ]; then
        derive_authority >"/tmp/certs/$PEERS_FILE" || return 1
    fi
    if [ ! -s "/tmp/certs/$PEERS_FILE" ]; then
        echo "The peers Secret has no key '$PEERS_FILE', which this peers.type needs. See docs/kubernetes.md." >&2
        return 1
    fi
    holdfast admin certs --dir /tmp/certs "$PEER_ROLE" "$POD_NAME" >/dev/null &&
        install -m 0600 "/tmp/certs/$PEER_ROLE-$POD_NAME"/* /run/holdfast/peers/ &&
        echo "$version" >/tmp/issued &&
        echo "issued peer credentials for $PEER_ROLE/$POD_NAME"
}

case $1 in
once)
    write_config
    [ -z "${PEER_ROLE:-}" ] || issue_credentials
    ;;
credentials) issue_credentials ;;
watch)
    trap 'exit 0' TERM
    while :; do
        sleep 10 &
        wait $!
        # A crash would make the pod unready, although its credentials are still valid.
        issue_credentials || echo "keeping the previous peer credentials" >&2
    done
    ;;
esac
