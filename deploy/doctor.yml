---
# Check a cluster without changing anything: the state of the services on each machine, `raftfs doctor` on one of the nodes,
# the backups, and the two sites if there are replicators. Machines that cannot be reached do not stop the other checks. If
# there are problems, the playbook fails at its end and lists all of them.
#
#   ansible-playbook -i inventories/example-3 doctor.yml

- name: Validate the inventory
  ansible.builtin.import_playbook: plays/inventory.yml
  vars:
    raftfs_alone: false

- name: Check the hosts
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  ignore_unreachable: true
  tasks:
    - name: Check the services
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: services

- name: Check the cluster from a reachable member
  hosts: raftfs_now_answering
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: Run raftfs doctor
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: doctor

- name: Check the backups
  hosts: "{{ 'raftfs_backups:!raftfs_now_silent' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: Check the age of the backups
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: backup_age

- name: Check replication
  hosts: "{{ 'raftfs_replicators:!raftfs_now_silent' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: false
  tasks:
    - name: Check the replication state and lag
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: sites_doctor

- name: Report problems
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: false
  tasks:
    - name: Fail if any check found a problem
      ansible.builtin.assert:
        that: raftfs_wrong | length == 0
        fail_msg: "{{ raftfs_wrong | join('\n') }}"
        quiet: true
      vars:
        raftfs_wrong: "{{ raftfs_wrong_here | default([]) + raftfs_wrong_in_cluster | default([]) + raftfs_wrong_backups | default([])
          + raftfs_wrong_sites | default([]) }}"
