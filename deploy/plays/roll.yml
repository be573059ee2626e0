---
# Restarts the servers that run with outdated settings, certificates or another release: one member at a time, the leader
# last, then the frontends, the endpoints for other protocols and the replicators. raftfs_round: a different number for each
# use of this play in one run, as Ansible never removes hosts from the groups that it makes here.
- name: Find the servers to restart
  hosts: raftfs_nodes:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Compare what runs with what should run
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: wanted
      vars:
        raftfs_service: node
        raftfs_taken_in: "{{ raftfs_node_taken_in }}"

    - name: Find the leader
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: leader
      when: ansible_play_hosts | map('extract', hostvars, 'raftfs_has_to_start') | select | length > 0

    - name: Sort
      ansible.builtin.group_by:
        key: "raftfs_now_{{ raftfs_round | default(0) }}_{{ 'leader' if raftfs_me.id == raftfs_leader else 'follower' }}"
      changed_when: false
      when: raftfs_has_to_start | bool and not ansible_check_mode

- name: Followers, one at a time
  hosts: "raftfs_now_{{ raftfs_round | default(0) }}_follower"
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart it
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: restart

- name: The one that led, last
  hosts: "raftfs_now_{{ raftfs_round | default(0) }}_leader"
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart it
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: restart

- name: Frontends, one at a time
  hosts: raftfs_frontends:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Take the variables of the role
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: variables

    - name: Restart if need be
      ansible.builtin.import_role:
        name: raftfs_frontend
        tasks_from: roll

- name: Rights of endpoints and replicators
  hosts: raftfs_nodes:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Let the endpoints in
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: let_in
      when:
        - groups['raftfs_s3'] | default([]) + groups['raftfs_webdav'] | default([]) + groups['raftfs_replicators'] | default([]) != []
        - not raftfs_insecure | default(false) | bool

- name: S3 endpoints, one at a time
  hosts: raftfs_s3:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart if need be
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: roll
      vars:
        raftfs_service: s3
        raftfs_service_url: "{{ raftfs_s3_url }}"
        raftfs_taken_in_files: ["{{ raftfs_tls_on_machine }}/s3.token"]

- name: WebDAV servers, one at a time
  hosts: raftfs_webdav:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart if need be
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: roll
      vars:
        raftfs_service: webdav
        raftfs_service_url: "{{ raftfs_webdav_url }}"
        raftfs_service_ready: /?readyz
        raftfs_taken_in_files: ["{{ raftfs_tls_on_machine }}/webdav.token"]

- name: Replicators, one at a time
  hosts: raftfs_replicators:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart if need be
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: replicator_roll
      vars:
        raftfs_service: replicator
        raftfs_taken_in_files: "{{ raftfs_sites.there.files.values() | map('regex_replace', '^', raftfs_tls_on_machine ~ '/') | list }}"

- name: Hosts of backups
  hosts: raftfs_backups:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Switch to the release
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: switch
