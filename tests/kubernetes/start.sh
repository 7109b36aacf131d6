#!/bin/bash
# The first process of each container of the lab. It runs again when the container is started after a power cut.
#
# usage: start.sh control | start.sh machine NUMBER ZONE
set -euo pipefail
export PATH=/opt/kubernetes/bin:/opt/kubelets/bin:/usr/lib/postgresql/15/bin:$PATH
readonly CONTROL=10.77.0.2
mkdir -p /var/lib/logs

# Starts a program again whenever it ends, as an init system would.
keep() {
    while :; do
        "$@" >>"/var/lib/logs/$1" 2>&1 || sleep 1
    done &
}

join_network() { # OWN-NUMBER
    for number in 1 2 3 4; do
        [ $number = "$1" ] || ip route replace 10.77.$number.0/24 via 10.77.0.1$number
    done
    ip route replace 10.78.0.0/24 dev eth0
    cat >/run/proxy.yaml <<YAML
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: /lab/kubeconfig}
mode: iptables
oomScoreAdj: 0
iptables: {localhostNodePorts: false}
conntrack: {maxPerCore: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
nodePortAddresses: [10.77.0.0/24]
YAML
    keep kube-proxy --config /run/proxy.yaml
}

control() {
    local key=/lab/key.pem certificate=/lab/certificate.pem authority=/lab/authority.pem
    keep etcd --data-dir /run/etcd
    keep kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $CONTROL --service-cluster-ip-range 10.78.0.0/24 \
        --tls-cert-file $certificate --tls-private-key-file $key --client-ca-file $authority --authorization-mode RBAC \
        --kubelet-client-certificate $certificate --kubelet-client-key $key --kubelet-preferred-address-types InternalIP \
        --service-account-issuer https://kubernetes.default.svc.cluster.local --service-account-key-file $key \
        --service-account-signing-key-file $key --feature-gates SizeBasedListCostEstimate=false
    keep kube-controller-manager --kubeconfig /lab/kubeconfig --leader-elect=false --secure-port 0 --root-ca-file $authority \
        --service-account-private-key-file $key
    keep kube-scheduler --kubeconfig /lab/kubeconfig --leader-elect=false --secure-port 0
    # With the usual cache, so that a restarted pod's name leads to its old address for a while.
    printf '.:53 {\n kubernetes cluster.local {\n  kubeconfig /lab/kubeconfig\n  ttl 30\n }\n cache 30\n}\n' >/run/Corefile
    keep coredns -conf /run/Corefile
    install -d -o postgres /run/database /run/postgresql
    setpriv --reuid postgres initdb -N -E UTF8 -A trust /run/database >/dev/null
    echo 'host all all all trust' >>/run/database/pg_hba.conf
    keep setpriv --reuid postgres postgres -D /run/database -h '*' -N 300
    join_network 0
}

# The kubelet gets the container's own cgroups and network settings, and plain files in place of the host's settings.
isolate() {
    local folder setting
    for folder in /sys/fs/cgroup/*/; do
        if [ -e "$folder/release_agent" ]; then
            echo "$folder is the host's root cgroup, which the lab must not change" >&2
            exit 1
        fi
    done
    grep -E '^\S+ \S+ cgroup2? ' /proc/mounts | while read -r _ folder _; do
        mount -o remount,bind,rw "$folder"
    done
    mount --bind /proc/sys/net /proc/sys/net
    mount -o remount,bind,rw /proc/sys/net
    mount --bind -o ro /proc/sys/net/netfilter /proc/sys/net/netfilter
    echo 1 >/proc/sys/net/ipv4/ip_forward
    for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
        kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
        echo "${setting#*=}" >"/run/${setting//\//-}"
        mount --bind "/run/${setting//\//-}" "/proc/sys/${setting%=*}"
    done
    mount --make-rshared /
    hostname | md5sum | cut -c-32 >/etc/machine-id
    touch /dev/kmsg
}

machine() { # NUMBER ZONE
    isolate
    # Volumes that a test can fill.
    for folder in /var/lib/small{0,1}; do
        mkdir -p "$folder"
        mount -t tmpfs -o size=1600m,mode=0755 tmpfs "$folder"
    done
    mkdir -p /etc/cni/net.d
    cat >/etc/cni/net.d/pods.conflist <<JSON
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "ptp", "ipam": {
    "type": "host-local", "subnet": "10.77.$1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}
JSON
    cat >/run/containerd.toml <<TOML
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/holdfast-lab-pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
TOML
    cat >/run/kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
protectKernelDefaults: true
cgroupDriver: cgroupfs
oomScoreAdj: 0
failSwapOn: false
resolvConf: ""
clusterDNS: [$CONTROL]
clusterDomain: cluster.local
authentication: {x509: {clientCAFile: /lab/authority.pem}}
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 0%, nodefs.available: 0%, imagefs.available: 0%}
YAML
    keep containerd --config /run/containerd.toml
    until ctr version >/dev/null 2>&1; do sleep 0.5; done
    [ -n "$(ctr -n k8s.io images list -q)" ] || ctr -n k8s.io images import /lab/images.tar >/dev/null
    keep kubelet --config /run/kubelet.yaml --kubeconfig /lab/kubeconfig --node-ip "10.77.0.1$1" \
        --node-labels "topology.kubernetes.io/zone=$2"
    join_network "$1"
}

"$@"
wait
