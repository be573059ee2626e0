#!/usr/bin/env bash
# Run a command in this work tree with the programs of another release of Debian, for versions of Python that this
# machine lacks.
#
#   scripts/in_debian.sh forky tox run --workdir .tox/forky -e py314
#
# debootstrap fetches the release once, as root, into /var/cache/raftfs-debian. Only the command sees what is mounted
# into it, and the mounts end with the command. Exits with 2 if the release cannot be fetched.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
suite=$1
shift
mirror=http://deb.debian.org/debian
packages=tox,openssl,iproute2,e2fsprogs,curl,git,rsync,make,fuse3
tree=/var/cache/raftfs-debian/$suite-$(echo "$packages" | cksum | cut -d' ' -f1)

if [ ! -d "$tree" ]; then
    rm -rf --one-file-system "$tree.new"
    mkdir -p "$(dirname "$tree")"
    # An older debootstrap does not know the names of newer releases, but can make each of them with its script for sid.
    debootstrap --variant=minbase --include="$packages" "$suite" "$tree.new" "$mirror" \
        /usr/share/debootstrap/scripts/sid >"$tree.log" 2>&1 || {
        tail -n 5 "$tree.log" >&2
        exit 2
    }
    mv "$tree.new" "$tree"
fi

exec unshare --mount --propagation private bash -euo pipefail -c '
    tree=$1
    shift
    mount --bind "$PWD" "$tree/srv"
    mount --rbind /dev "$tree/dev"
    mount -t proc proc "$tree/proc"
    mount -t sysfs sysfs "$tree/sys"
    mount -t tmpfs tmpfs "$tree/run"
    mount --bind /etc/resolv.conf "$tree/etc/resolv.conf"
    if [ -d /etc/ssl/certs ]; then mount --bind /etc/ssl/certs "$tree/etc/ssl/certs"; fi
    exec chroot "$tree" /usr/bin/env -i HOME=/root LANG=C.UTF-8 PATH=/usr/sbin:/usr/bin:/sbin:/bin \
        bash -c "cd /srv && exec \"\$@\"" - "$@"
' - "$tree" "$@"
