---
# Check a cluster without changing anything: the state of the services on each machine, `raftfs doctor` on one of the nodes,
# the backups, and the two sites if there are replicators. Machines that cannot be reached do not stop the other checks. If
# there are problems, the playbook fails at its end and lists all of them.
#
#   ansible-playbook -i inventories/example-3 doctor.yml

- name: Look through the inventory
  ansible.builtin.import_playbook: plays/inventory.yml
  vars:
    raftfs_alone: false

- name: Look at the machines
  hosts: raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:raftfs_replicators
  gather_facts: false
  become: true
  any_errors_fatal: false
  ignore_unreachable: true
  tasks:
    - name: See what runs
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: services

- name: Ask the cluster, from a member that answers
  hosts: raftfs_now_answering
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: Run the doctor
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: doctor

- name: Look at the backups
  hosts: raftfs_backups:!raftfs_now_silent
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: Look at their age
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: backup_age

- name: Look at both sites
  hosts: raftfs_replicators:!raftfs_now_silent
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: See whether one follows the other
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: sites_doctor

- name: Say what is wrong
  hosts: raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:raftfs_replicators
  gather_facts: false
  any_errors_fatal: false
  tasks:
    - name: Fail if something is wrong
      ansible.builtin.assert:
        that: raftfs_wrong | length == 0
        fail_msg: "{{ raftfs_wrong | join('\n') }}"
        quiet: true
      vars:
        raftfs_wrong: "{{ raftfs_wrong_here | default([]) + raftfs_wrong_in_cluster | default([]) + raftfs_wrong_backups | default([])
          + raftfs_wrong_sites | default([]) }}"
