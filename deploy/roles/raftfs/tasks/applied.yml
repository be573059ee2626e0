---
# Stores the digest of wanted.yml. The module `copy` would need five round trips to the machine, for which the restart of the
# next member would have to wait.
- name: Record the configuration that the service started with
  ansible.builtin.command:
    argv: [install, --mode=0600, /dev/stdin, "{{ raftfs_applied_file }}"]
    stdin: "{{ raftfs_wanted }}"
  changed_when: true
