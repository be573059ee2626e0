---
# Issue new certificates for all servers and clients. They load them without a restart.
#
#   ansible-playbook -i inventories/example-3 rotate_certs.yml
#
# To replace the CA as well: first all machines trust both CAs, then they get certificates of the new one, and then they stop
# trusting the old one. Each step is a rolling restart. After an interruption, the same command continues where it stopped.
#
#   ansible-playbook -i inventories/example-3 rotate_certs.yml -e raftfs_tls_new_ca=true

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml
  vars:
    raftfs_whole: "{{ raftfs_tls_new_ca | default(false) | bool }}"

- name: Run preflight checks
  ansible.builtin.import_playbook: plays/preflight.yml
  vars:
    raftfs_expects: rotate

- name: Create a new CA and trust it alongside the current one
  ansible.builtin.import_playbook: plays/ca.yml
  vars:
    raftfs_tls_step: trust
  when: raftfs_tls_new_ca | default(false) | bool

- name: Reissue the certificates
  ansible.builtin.import_playbook: plays/ca.yml
  vars:
    raftfs_tls_step: issue
    raftfs_tls_renew: "{{ not raftfs_tls_new_ca | default(false) | bool }}"

- name: Retire the old CA
  ansible.builtin.import_playbook: plays/ca.yml
  vars:
    raftfs_tls_step: drop
  when: raftfs_tls_new_ca | default(false) | bool

- name: Check that all changes are in effect
  ansible.builtin.import_playbook: plays/postponed.yml
