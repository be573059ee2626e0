#!/bin/sh
# Uploads the backup directory $BACKUP_DIR with restic (docs/operations/off-site-backup.md).
set -eu
cd "$BACKUP_DIR"
# Fail if this is not a backup directory, and keep raftfs from changing it during the upload.
exec 9< raftfs-backups.json
flock -s 9
# Remove the stale locks of runs that were killed.
restic unlock
# Under a new host name, as in each Kubernetes Job, restic would read all files again.
restic backup --host raftfs .
# A new snapshot reuses stored data without reading it, even if that is corrupt.
restic check --read-data
# restic also saves a snapshot if it could not read some files. Only a run without errors gets this tag.
restic tag --add complete --host raftfs --path "$PWD" latest
restic forget --group-by paths,tags --keep-last 7 --keep-daily 14 --keep-monthly 12 --prune
