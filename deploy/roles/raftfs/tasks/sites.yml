---
# Asks both sites from a replicator's machine. Afterwards raftfs_pair says how they stand.
- name: Query the replication status of both sites
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'replicate', 'status', '--json', '--timeout=10']
      + raftfs_sites[item] | raftfs_site_words('to', raftfs_tls_on_machine) }}"
  loop: [here, there]
  register: raftfs_sites_asked
  changed_when: false
  failed_when: false
  check_mode: false
