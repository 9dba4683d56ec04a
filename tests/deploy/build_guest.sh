#!/bin/bash
# bash build_guest.sh FOLDER REQUIREMENTS: builds FOLDER/template, a Debian with systemd and Docker that needs no network later.
set -euo pipefail
requirements=$(realpath "$2")
cd "$1"
rm -rf base guest

mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Origin: Debian' 'Label: Debian' | sed -n 1p)
unshare --mount debootstrap --variant=minbase --include=ca-certificates trixie base ${mirror:+"$mirror"}
cp -a base guest
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin guest/usr/sbin/policy-rc.d # installing starts no service
cp /etc/hosts guest/etc/
unshare --mount sh -c 'mount -t proc proc guest/proc && DEBIAN_FRONTEND=noninteractive chroot guest \
    apt-get install -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io \
    systemd systemd-sysv dbus polkitd curl sudo python3 docker.io docker-cli docker-buildx docker-compose'
echo '127.0.0.1 localhost guest' >guest/etc/hosts
echo guest >guest/etc/hostname
: >guest/etc/resolv.conf

# the stand-in for python:3.14-slim; its pip gets wheels from the guest, on Docker's bridge
rm -rf base/usr/local base/var/cache/apt/archives/*.deb base/var/lib/apt/lists/* base/usr/share/{doc,man,locale}/*
micromamba create -y -p "$PWD/base/usr/local" --relocate-prefix /usr/local --always-copy -c conda-forge python=3.14 pip
printf '[global]\nno-index = true\nfind-links = http://172.17.0.1:8080/\ntrusted-host = 172.17.0.1\n' >base/etc/pip.conf
mv base guest/srv/
python3 -m pip download -d guest/srv/wheels --python-version 3.14 --only-binary :all: -r "$requirements"
mv guest template
