#!/bin/sh
# Backs up to ./nightly, and then runs ./offsite.sh (docs/operations/off-site-backup.md).
set -eu
export BACKUP_DIR=$PWD/nightly
raftfs backup create "$BACKUP_DIR" --defer-report report.json
raftfs backup verify "$BACKUP_DIR"
raftfs backup prune "$BACKUP_DIR" --keep 7
sh offsite.sh
raftfs backup report report.json
