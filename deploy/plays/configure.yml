---
# Installs and configures everything, but starts and restarts no server.
- name: Certificates
  hosts: raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:raftfs_replicators:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Make and install certificates
      ansible.builtin.include_role:
        name: raftfs_tls
      when: not raftfs_insecure | default(false) | bool

- name: The program, on all at once
  hosts: raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:raftfs_replicators:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Install the program
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: install

- name: Nodes
  hosts: raftfs_nodes:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles:
    - role: raftfs

- name: Frontends
  hosts: raftfs_frontends:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles:
    - role: raftfs_frontend

- name: S3 endpoints
  hosts: raftfs_s3:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Write the unit
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: unit
      vars:
        raftfs_unit: raftfs-s3

- name: WebDAV servers
  hosts: raftfs_webdav:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Write the unit
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: unit
      vars:
        raftfs_unit: raftfs-webdav

- name: Mounts
  hosts: raftfs_clients:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Write the unit
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: unit
      vars:
        raftfs_unit: raftfs-mount

- name: Backups
  hosts: raftfs_backups:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Let a timer take backups
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: backup

- name: Replicators
  hosts: raftfs_replicators:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Write the unit, and what it needs for the other site
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: replicator

- name: Prometheus
  ansible.builtin.import_playbook: prometheus.yml
