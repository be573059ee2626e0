---
# One step in the replacement of the CA, on the controller, on the machines and in the running processes. raftfs_tls_step:
# trust, issue or drop.
- name: On the controller
  hosts: raftfs_nodes
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Take the step
      ansible.builtin.include_role:
        name: raftfs_tls
        tasks_from: "{{ raftfs_tls_step }}"
      when: raftfs_tls_new_ca | default(false) | bool

- name: On the machines
  hosts: raftfs_nodes:raftfs_frontends:raftfs_s3:raftfs_webdav:raftfs_clients:raftfs_backups:raftfs_replicators
  gather_facts: false
  become: true
  any_errors_fatal: true
  roles:
    - role: raftfs_tls

- name: In Prometheus
  ansible.builtin.import_playbook: prometheus.yml

- name: In the processes
  ansible.builtin.import_playbook: roll.yml
