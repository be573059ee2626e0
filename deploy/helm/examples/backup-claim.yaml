apiVersion: v1
kind: PersistentVolume
metadata: {name: raftfs-backups}
spec:
  capacity: {storage: 1Ti}
  accessModes: [ReadWriteMany]
  persistentVolumeReclaimPolicy: Retain
  nfs: {server: nas.example.org, path: /backups}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: raftfs-backups}
spec:
  volumeName: raftfs-backups
  storageClassName: ""
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Ti}}
