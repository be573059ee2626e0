#!/bin/bash
# Streams a full backup to rclone's remote `offsite` (docs/operations/off-site-backup.md).
set -euo pipefail
name=$(date -u +%Y%m%dT%H%M%SZ).tar
rclone delete offsite:unfinished
raftfs backup create - --defer-report report.json | rclone rcat --s3-chunk-size 64M "offsite:unfinished/$name"
# Decrypting fails if the stored data is corrupt.
rclone cat "offsite:unfinished/$name" > /dev/null
rclone moveto "offsite:unfinished/$name" "offsite:complete/$name"
# Keep this backup and the 6 newest others.
rclone lsf offsite:complete --exclude "$name" | sort | head -n -6 | xargs -I {} rclone deletefile offsite:complete/{}
raftfs backup report report.json
