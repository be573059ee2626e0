---
# Rehearse a change of sites: really change to the target, and back, without loss. Before, between and after, the source has
# to take a write, the target has to refuse one, and the replicators have to bring it that of the source. THE SOURCE REFUSES
# THE WRITES OF ITS CLIENTS MEANWHILE; the playbook says for how long. It takes the inventory that has the replicators:
#
#   ansible-playbook -i inventories/example-second-site rehearse_change.yml

- name: Look through the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Choose a replicator's machine
  ansible.builtin.import_playbook: plays/replicator.yml

- name: Rehearse a change of sites
  hosts: raftfs_now_changing
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Change, and change back
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: rehearse_change
