---
# Checks the inventory and the machines before anything is changed. raftfs_expects: the purpose of the playbook (site,
# upgrade, add, replace, remove or move), which decides what state of the machines is allowed.
- name: Look through the inventory
  hosts: raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:raftfs_replicators:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Look through the inventory
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: inventory

    - name: Look at the machines
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: machine

- name: Look at the nodes
  hosts: raftfs_nodes:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Look for the disk
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: mount

    - name: See what is there already
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: survey

    - name: Compare the inventory with the cluster
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: expectations

    - name: Let the release look at the settings of the node
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: check
      vars:
        raftfs_asked_words: [node, check, --config, /dev/stdin]
        raftfs_asked_text: "{{ lookup('ansible.builtin.template', 'node.toml.j2') }}"

- name: Look at the frontends
  hosts: raftfs_frontends:!raftfs_now_leaving
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Take the variables of the role
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: variables

    - name: Let the release look at the settings of the frontend
      ansible.builtin.import_role:
        name: raftfs_frontend
        tasks_from: check

- name: Look at the endpoints for other protocols
  hosts: raftfs_s3:raftfs_webdav:!raftfs_now_leaving
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Let the release look at their options
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: check
      vars: # with --help, the command checks its options but starts nothing
        raftfs_asked_words: "{{ [word, 'run', '--help'] + (raftfs_s3_options if word == 's3' else raftfs_webdav_options) }}"
      loop: "{{ ['s3', 'webdav'] | select('in', group_names | map('replace', 'raftfs_', '')) }}"
      loop_control:
        loop_var: word

- name: Look at the hosts of Prometheus
  hosts: raftfs_prometheus
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Look for its folder and group
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: prometheus_ready

- name: Look at the hosts of backups
  hosts: raftfs_backups:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Look for the disk of the backups
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: mount
      vars:
        raftfs_data_mount: "{{ raftfs_backup_mount | default('') }}"
        raftfs_data_dir: "{{ raftfs_backup_dir }}"

    - name: Look at the time of the backups
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: backup_time

- name: Look at the replicators
  hosts: raftfs_replicators:!raftfs_now_leaving
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Look at their settings, and at the other site
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: replicator_ready
