---
# One step in the replacement of the CA, on the controller, on the machines and in the running processes. raftfs_tls_step:
# trust, issue or drop.
- name: Update the CA on the controller
  hosts: raftfs_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Run this step of the CA rotation
      ansible.builtin.include_role:
        name: raftfs_tls
        tasks_from: "{{ raftfs_tls_step }}"
      when: raftfs_tls_new_ca | default(false) | bool

- name: Install the certificates on the hosts
  hosts: raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:raftfs_replicators
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles:
    - role: raftfs_tls

- name: Update the CA certificate in Prometheus
  ansible.builtin.import_playbook: prometheus.yml

- name: Restart the services with the new certificates
  ansible.builtin.import_playbook: roll.yml
