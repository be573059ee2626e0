#!/usr/bin/env bash
# Install the Debian packages that tests need and that are missing here. Needs root. With --base, install only make
# and Debian's Python. With --wine, install what scripts/wine.sh needs instead of the tests' programs,
# with --ansible, Debian's Ansible, and with --firefox, the libraries that conda-forge's Firefox needs.
set -euo pipefail

missing=()
need() { command -v "$1" >/dev/null || missing+=("$2"); }
need_library() { ldconfig -p | grep -F "$1" >/dev/null || missing+=("$2"); }
need age age
need bsdtar libarchive-tools
need busybox busybox
need caddy caddy
need chromedriver chromium-driver
need chromium chromium
need chromium-headless-shell chromium-headless-shell
need curl curl
need debootstrap debootstrap
need faketime faketime
need fish fish
need fscrypt fscrypt
need fusermount3 fuse3
need gcc gcc
need git git
need haproxy haproxy
need ip iproute2
need jar default-jdk-headless
need jq jq
need litmus litmus
need mkfs.btrfs btrfs-progs
need mkfs.ext4 e2fsprogs
need mkfs.xfs xfsprogs
need mksquashfs squashfs-tools
need mount mount
need mount.davfs davfs2
need nft nftables
need nginx nginx
need objdump binutils
need openssl openssl
need promtool prometheus
need rclone rclone
need restic restic
need rsync rsync
need s3fs s3fs
need slapd slapd
need smbclient smbclient
need smbd samba
need ssh openssh-client
need sshd openssh-server
need starman starman
need systemd-analyze systemd
need systemd-nspawn systemd-container
need unzip unzip
need vim vim
need xz xz-utils
need zsh zsh
need_library libfuse3 fuse3
# LemonLDAP::NG, and those of its recommended packages that it needs for LDAP and OpenID Connect.
for package in lib{lemonldap-ng-portal,io-string,net-ldap,io-socket-timeout,unicode-string,string-random}-perl; do
    [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
done
[ -z "${1:-}" ] || missing=()
if [ "${1:-}" = --wine ]; then
    need wine wine
    [ -x /usr/lib/wine/wine64 ] || missing+=(wine64)
    need x86_64-w64-mingw32-ld binutils-mingw-w64-x86-64
fi
if [ "${1:-}" = --firefox ]; then
    need_library libasound.so.2 libasound2
    need_library libgtk-3.so.0 libgtk-3-0
    need_library libX11-xcb.so.1 libx11-xcb1
fi
[ "${1:-}" != --ansible ] || need /usr/bin/ansible-playbook ansible-core
need make make
need /usr/bin/python3 python3 # the older Python of the hosts

[ ${#missing[@]} -gt 0 ] || exit 0
echo "installing ${missing[*]}"
# Tests start their own servers, so keep Debian from starting the packaged ones, unless the machine has its own policy.
policy=/usr/sbin/policy-rc.d
if [ ! -e $policy ]; then
    trap 'rm -f $policy' EXIT
    printf '#!/bin/sh\nexit 101\n' >$policy
    chmod +x $policy
fi
apt-get update -q
DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends "${missing[@]}"
