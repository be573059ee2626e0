---
galaxy_info:
  author: raftfs
  description: Issues TLS certificates for a raftfs cluster on the controller and installs them on the hosts
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
    - name: Ubuntu
      versions: [noble]
dependencies: []
