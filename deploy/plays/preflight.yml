---
# Checks the inventory and the machines before anything is changed. raftfs_expects: the purpose of the playbook (site,
# upgrade, rotate, reboot, add, replace, remove or move), which decides what state of the machines is allowed.
- name: Validate the inventory
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Validate the inventory
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: inventory

    - name: Check the hosts
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: machine

- name: Check the Prometheus hosts
  hosts: "{{ 'raftfs_prometheus' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the Prometheus directory and group
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: prometheus_ready

- name: Check the secrets
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators:raftfs_prometheus:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Reject a replacement of secrets that this run would skip
      ansible.builtin.fail:
        msg: No changes were made. Use raftfs_replace_secrets with site.yml, on a cluster with access control.
      run_once: true
      when:
        - raftfs_replace_secrets | default('') != ''
        - raftfs_insecure | default(false) | bool or raftfs_expects in ['rotate', 'reboot']

    - name: Compare the controller's secrets with those of the hosts
      ansible.builtin.import_role:
        name: raftfs_tls
        tasks_from: check
      when: not raftfs_insecure | default(false) | bool and raftfs_expects != 'reboot'

- name: Check the nodes
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the node
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: node_ready

    - name: Validate the apply file
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: apply_ready
      when: raftfs_expects == 'site' and raftfs_apply_file != ''

- name: Check the frontends
  hosts: "{{ 'raftfs_frontends:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Validate the frontend configuration
      ansible.builtin.import_role:
        name: raftfs_frontend
        tasks_from: check

- name: Check the S3 and WebDAV gateways
  hosts: "{{ 'raftfs_s3:raftfs_webdav:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Validate the gateway options
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: check
      vars: # with --help, the command checks its options but starts nothing
        raftfs_asked_words: "{{ [word, 'run', '--help'] + (raftfs_s3_options if word == 's3' else raftfs_webdav_options) }}"
      loop: "{{ ['s3', 'webdav'] | select('in', group_names | map('replace', 'raftfs_', '')) }}"
      loop_control:
        loop_var: word

- name: Check the backup hosts
  hosts: "{{ 'raftfs_backups:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check the backup disk
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: mount
      vars:
        raftfs_data_mount: "{{ raftfs_backup_mount | default('') }}"
        raftfs_data_dir: "{{ raftfs_backup_dir }}"

    - name: Validate the backup schedule
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: backup_time

- name: Check the replicators
  hosts: "{{ 'raftfs_replicators:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Validate the replicator settings and access to the other site
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: replicator_ready
