---
# Let the cluster raftfs_change_to take writes, and the other site follow it. Both have to serve, and nothing is lost. If the
# cluster is the target, this is a planned change of sites. If promote.yml has promoted it, the old source comes back as its
# target. After an interruption, the same command continues. It always takes the inventory that has the replicators:
#
#   ansible-playbook -i inventories/example-second-site change_sites.yml -e raftfs_change_to=files-b
#   ansible-playbook -i inventories/example-second-site change_sites.yml -e raftfs_change_to=files
#
# It works on the first host of raftfs_replicators; --limit chooses another one.

- name: Look through the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Choose a replicator's machine
  ansible.builtin.import_playbook: plays/replicator.yml

- name: Change sites
  hosts: raftfs_now_changing
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Change sites
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: change_sites
