#!/bin/bash
# bash build_guest.sh TEMPLATE FOLDER: builds FOLDER/guest from the template of tests/deploy, and adds Kubernetes.
set -euo pipefail
template=$(realpath "$1")
cd "$2"
rm -rf guest conda

cp -a "$template" guest
cp /etc/hosts /etc/resolv.conf guest/etc/
unshare --mount sh -c 'mount -t proc proc guest/proc && DEBIAN_FRONTEND=noninteractive chroot guest \
    apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
    etcd-server containernetworking-plugins iptables iproute2 procps'
cp "$template"/etc/{hosts,resolv.conf} guest/etc/
chroot guest systemctl disable etcd containerd docker docker.socket # start_cluster.sh configures them first

micromamba create -y -p "$PWD/conda" -c conda-forge kubernetes-server=1.34 kubernetes-client=1.34 coredns
cp conda/bin/{coredns,kubeadm,kubectl,kubelet,kube-{apiserver,controller-manager,proxy,scheduler}} guest/usr/bin/
rm -r conda
mkdir guest/opt/wwwserve
