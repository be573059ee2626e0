---
# Installs and configures everything, but starts and restarts no server.
- name: Set up certificates
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators:raftfs_prometheus:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Issue and install certificates
      ansible.builtin.include_role:
        name: raftfs_tls
      when: not raftfs_insecure | default(false) | bool

- name: Install raftfs on all hosts
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Install raftfs
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: install

- name: Configure the nodes
  hosts: "{{ 'raftfs_nodes:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Configure the node
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: configure

- name: Configure the frontends
  hosts: "{{ 'raftfs_frontends:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles:
    - role: raftfs_frontend

- name: Configure the S3 gateways
  hosts: "{{ 'raftfs_s3:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Write the systemd unit
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: unit
      vars:
        raftfs_unit: raftfs-s3

- name: Configure the WebDAV gateways
  hosts: "{{ 'raftfs_webdav:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Write the systemd unit
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: unit
      vars:
        raftfs_unit: raftfs-webdav

- name: Configure the mounts
  hosts: "{{ 'raftfs_clients:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Write the systemd unit
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: unit
      vars:
        raftfs_unit: raftfs-mount

- name: Configure backups
  hosts: "{{ 'raftfs_backups:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Schedule backups
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: backup

- name: Configure the replicators
  hosts: "{{ 'raftfs_replicators:!raftfs_now_leaving' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Install the systemd unit and the credentials for the other site
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: replicator

- name: Configure Prometheus
  ansible.builtin.import_playbook: prometheus.yml
