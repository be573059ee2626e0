---
galaxy_info:
  author: raftfs
  description: Installs and configures a raftfs node, including its system user, releases, systemd unit and firewall rules
  license: Apache-2.0
  min_ansible_version: "2.14"
  platforms:
    - name: Debian
      versions: [bookworm, trixie]
    - name: Ubuntu
      versions: [noble]
dependencies: []
