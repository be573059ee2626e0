---
# For a Prometheus of yours, which is neither installed nor configured here.
- name: Configure Prometheus
  hosts: "{{ 'raftfs_prometheus' | raftfs_existing(groups) }}"
  strategy: linear
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Install the scrape configuration and alert rules
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: prometheus
