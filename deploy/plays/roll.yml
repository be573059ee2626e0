---
# Restarts the servers that run with outdated settings, another CA or another release: one member at a time, the leader
# last, then the frontends, the gateways and the replicators. Members that do not serve start first and together, as a
# new cluster and one without a quorum need. raftfs_sets_witness: true to apply the hosts' choice of a witness, too.
- name: Start the members that do not serve
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Find the nodes to restart
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: turns

    - name: Restart the member
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: restart
      when: raftfs_turn == 'down' and not ansible_check_mode

- name: Restart the followers, one at a time
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the member
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: restart
      when: raftfs_turn == 'follower' and not ansible_check_mode

- name: Restart the leader last
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the member
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: restart
      when: raftfs_turn == 'leader' and not ansible_check_mode

- name: Finish the configuration of the nodes
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Set the witness and delete unused files
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: restarted

- name: Restart the frontends, one at a time
  hosts: "{{ 'raftfs_frontends:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart if needed
      ansible.builtin.import_role:
        name: raftfs_frontend
        tasks_from: roll

- name: Grant permissions to the services that use the cluster
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators:raftfs_prometheus:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Register tokens and certificates
      ansible.builtin.import_role:
        name: raftfs_tls
        tasks_from: register

- name: Restart the S3 gateways, one at a time
  hosts: "{{ 'raftfs_s3:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart if needed
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: roll
      vars:
        raftfs_service: s3
        raftfs_service_port: "{{ raftfs_s3_port }}"

- name: Restart the WebDAV gateways, one at a time
  hosts: "{{ 'raftfs_webdav:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart if needed
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: roll
      vars:
        raftfs_service: webdav
        raftfs_service_port: "{{ raftfs_webdav_port }}"
        raftfs_service_ready: /?readyz

- name: Restart the replicators, one at a time
  hosts: "{{ 'raftfs_replicators:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart if needed
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: replicator_roll
      vars:
        raftfs_service: replicator

- name: Update the backup hosts
  hosts: "{{ 'raftfs_backups:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Activate the release
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: switch
