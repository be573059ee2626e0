---
- name: Configure the node
  ansible.builtin.import_tasks: configure.yml

- name: Restrict the peer port to members
  ansible.builtin.import_tasks: firewall.yml
  when: raftfs_firewall | bool
