---
# One step in the replacement of the CA, on the controller, on the machines and in the running processes. raftfs_tls_step:
# trust, issue or drop.
- name: Install the certificates on the hosts
  hosts: "{{ 'raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:
    raftfs_replicators:raftfs_prometheus' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles:
    - role: raftfs_tls
      when: not raftfs_insecure | default(false) | bool

- name: Update the CA certificate in Prometheus
  ansible.builtin.import_playbook: prometheus.yml

- name: Restart the services if their CA has changed
  ansible.builtin.import_playbook: roll.yml
