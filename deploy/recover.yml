---
# More than half of the members are gone FOR GOOD: make the best survivor a cluster of one. THIS CAN LOSE ACKNOWLEDGED WRITES;
# docs/operations/recovery.md says what to try before. The hosts of raftfs_nodes that can be reached are the
# survivors; keep the lost ones in the inventory.
#
# The first run only checks. It stops, surveys and restarts each survivor, and changes nothing:
#
#   ansible-playbook -i inventories/example-3 recover.yml
#
# It prints which writes could be lost, which survivor is the best one, and the command that recovers it. This command names
# the cluster and the lost hosts:
#
#   ansible-playbook -i inventories/example-3 recover.yml -e raftfs_recover=files -e raftfs_recover_lost=n1,n2
#
# The other survivors are stopped and disabled, as they must never run with their old data again.

- name: Look through the inventory
  ansible.builtin.import_playbook: plays/inventory.yml

- name: Find the survivors
  hosts: raftfs_nodes
  gather_facts: false
  become: true
  any_errors_fatal: false
  ignore_unreachable: true
  tasks:
    - name: Find the survivors
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: survivors

- name: Look at each survivor
  hosts: raftfs_now_survivor
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Look
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: lost

- name: Recover the one that was chosen
  hosts: raftfs_now_survivor
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Recover
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: recover
      when: raftfs_recover | default('') != '' and not ansible_check_mode
