#!/bin/sh
# Removes what the playbooks installed on this host, except the data and backups (docs/operations/ansible.md).
set -e
cd /etc/systemd/system
for unit in raftfs-*.timer raftfs-*.service; do
    [ ! -e "$unit" ] || systemctl disable --now "$unit"
done
rm -rf raftfs-* nftables.service.d/raftfs.conf /opt/raftfs /etc/raftfs /usr/local/bin/raftfs
rm -f /etc/modules-load.d/raftfs.conf
systemctl daemon-reload
