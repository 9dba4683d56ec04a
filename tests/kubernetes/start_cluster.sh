#!/bin/bash
# Runs in the guest: starts a cluster of one machine, with no state but the images. `journalctl -u NAME` shows a daemon's log.
set -euo pipefail
[ "$(systemd-detect-virt --container)" = systemd-nspawn ] || { echo "start_cluster.sh: runs only in the guest" >&2; exit 1; }
MACHINE=10.200.0.1 PODS=10.200.0.0/20 SERVICES=10.201.0.0/24 PKI=/etc/kubernetes/pki ADMIN=/etc/kubernetes/super-admin.conf
start() { systemd-run -q --unit "test-$1" -p Restart=on-failure -p TimeoutStopSec=1 "$@"; }

rm -rf /etc/kubernetes /var/lib/kubelet /var/log/{pods,containers}
mkdir -p /etc/kubernetes /etc/cni/net.d /etc/docker /root/.kube
cd /etc/kubernetes

ip link add pods type bridge
ip address add $MACHINE/20 dev pods
ip link set pods up
ip route add $SERVICES dev pods
# The kernel would remember an attempt to reach a Service before kube-proxy knows it, and misroute the next one from that port.
iptables -A OUTPUT -d $SERVICES -j REJECT
ip address add 172.17.0.1/32 dev lo # where the base image's pip looks for wheels
sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
cat >/etc/cni/net.d/pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
    {"type": "bridge", "bridge": "pods", "isDefaultGateway": true,
     "ipam": {"type": "host-local", "subnet": "$PODS", "dataDir": "/run/pod-addresses"}}]}
END

# The kubelet insists on these values. They belong to the host's kernel and are read-only here, so plain files cover them.
cover() { echo "$2" >"${1##*/}" && mount --bind "${1##*/}" "/proc/sys/$1"; }
cover vm/overcommit_memory 1
cover kernel/panic 10
cover kernel/panic_on_oops 1
ln -sf null /dev/kmsg

# The host may delegate no cgroup controllers, so pods get no resource limits.
cat >/etc/containerd/config.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "pause:stand-in"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
END
# Docker builds into the kubelet's store of images, which saves a registry.
cat >/etc/docker/daemon.json <<END
{"features": {"containerd-snapshotter": true}, "containerd-namespace": "k8s.io", "bridge": "none", "iptables": false}
END
systemctl start containerd
ctr -n k8s.io containers ls -q | xargs -r ctr -n k8s.io containers rm
systemctl restart containerd docker

cat >kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $MACHINE}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
encryptionAlgorithm: ECDSA-P256
networking: {serviceSubnet: $SERVICES}
END
kubeadm init phase certs all --config kubeadm.yaml
kubeadm init phase kubeconfig super-admin --config kubeadm.yaml
cp $ADMIN /root/.kube/config

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {x509: {clientCAFile: $PKI/ca.crt}}
authorization: {mode: AlwaysAllow}
clusterDNS: [$MACHINE]
clusterDomain: cluster.local
cgroupsPerQOS: false
enforceNodeAllocatable: []
localStorageCapacityIsolation: false
featureGates: {KubeletInUserNamespace: true} # goes on if it cannot raise its limits
oomScoreAdj: 0
failSwapOn: false
evictionHard: {memory.available: 0%}
imageGCHighThresholdPercent: 100
END
cat >Corefile <<END
cluster.local {
    bind $MACHINE
    kubernetes {
        kubeconfig $ADMIN $(kubectl config current-context)
    }
}
END

start etcd --data-dir /run/etcd
start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $MACHINE --service-cluster-ip-range $SERVICES \
    --authorization-mode RBAC --client-ca-file $PKI/ca.crt \
    --tls-cert-file $PKI/apiserver.crt --tls-private-key-file $PKI/apiserver.key \
    --kubelet-client-certificate $PKI/apiserver-kubelet-client.crt --kubelet-client-key $PKI/apiserver-kubelet-client.key \
    --service-account-issuer https://kubernetes.default.svc --service-account-key-file $PKI/sa.pub \
    --service-account-signing-key-file $PKI/sa.key
timeout 90 sh -c 'until kubectl get --raw /readyz; do sleep 0.5; done' 2>/dev/null
start kube-controller-manager --kubeconfig $ADMIN --leader-elect=false --root-ca-file $PKI/ca.crt
start kube-scheduler --kubeconfig $ADMIN --leader-elect=false
start kubelet --kubeconfig $ADMIN --config "$PWD/kubelet.yaml" --node-ip $MACHINE
start kube-proxy --kubeconfig $ADMIN --cluster-cidr $PODS --oom-score-adj 0 --conntrack-max-per-core 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
start coredns -conf "$PWD/Corefile"
kubectl wait --for create --timeout 90s node/guest
kubectl wait --for condition=Ready --timeout 90s node/guest
