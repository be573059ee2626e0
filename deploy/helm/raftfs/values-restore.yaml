# Pass this after your own values to install an empty store that nothing writes to, so that a backup can be restored
# into it (docs/operations/kubernetes-maintenance.md). Never pass it to a release that is in use: it removes the
# gateways and the CSI driver.

# A restore rejects directories that differ from the backup, and does not replace existing credentials.
apply: null
# Clients would write during the restore.
frontend: {enabled: false}
s3: {enabled: false}
webdav: {enabled: false}
# The provisioner would write to csi.root, and replace the tokens of existing volumes.
csi: {enabled: false}
backup:
  # The newest backup would be one of the empty store.
  enabled: false
  restorePod: true
