---
# Restarts the servers that run with outdated settings, certificates or another release: one member at a time, the leader
# last, then the frontends, the endpoints for other protocols and the replicators. raftfs_round: a different number for each
# use of this play in one run, as Ansible never removes hosts from the groups that it makes here.
# raftfs_sets_witness: true to apply the hosts' choice of a witness, too.
- name: Find the nodes to restart
  hosts: raftfs_nodes:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Check whether the node needs a restart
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

    - name: Group the nodes by restart order
      ansible.builtin.group_by:
        key: "raftfs_now_{{ raftfs_round | default(0) }}_{{ 'leader' if raftfs_me.id == raftfs_leader else 'follower' }}"
      changed_when: false
      when: raftfs_has_to_start | bool and not ansible_check_mode

- name: Restart the followers, one at a time
  hosts: "raftfs_now_{{ raftfs_round | default(0) }}_follower"
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the member
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: restart

- name: Restart the leader last
  hosts: "raftfs_now_{{ raftfs_round | default(0) }}_leader"
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the member
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: restart

# All nodes run now, and in a new cluster no frontend or gateway has accepted data yet.
- name: Set the witness
  hosts: raftfs_nodes:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Load the role variables
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: variables

    - name: Apply the choice of a witness
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: witness
      when: raftfs_sets_witness | default(false) | bool and raftfs_witness_chosen | length > 0 and raftfs_is_up | bool

- name: Restart the frontends, one at a time
  hosts: raftfs_frontends:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Load the role variables
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: variables

    - name: Restart if needed
      ansible.builtin.import_role:
        name: raftfs_frontend
        tasks_from: roll

- name: Grant permissions to gateways and replicators
  hosts: raftfs_nodes:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Register tokens and certificates
      ansible.builtin.include_role:
        name: raftfs
        tasks_from: let_in
      when:
        - groups['raftfs_s3'] | default([]) + groups['raftfs_webdav'] | default([]) + groups['raftfs_replicators'] | default([]) != []
        - not raftfs_insecure | default(false) | bool

- name: Restart the S3 gateways, one at a time
  hosts: raftfs_s3:!raftfs_now_leaving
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
        raftfs_service_url: "{{ raftfs_s3_url }}"
        raftfs_taken_in_files: ["{{ raftfs_tls_on_machine }}/s3.token"]

- name: Restart the WebDAV gateways, one at a time
  hosts: raftfs_webdav:!raftfs_now_leaving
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
        raftfs_service_url: "{{ raftfs_webdav_url }}"
        raftfs_service_ready: /?readyz
        raftfs_taken_in_files: ["{{ raftfs_tls_on_machine }}/webdav.token"]

- name: Restart the replicators, one at a time
  hosts: raftfs_replicators:!raftfs_now_leaving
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
        raftfs_taken_in_files: "{{ raftfs_sites.there.files.values() | map('regex_replace', '^', raftfs_tls_on_machine ~ '/') | list }}"

- name: Update the backup hosts
  hosts: raftfs_backups:!raftfs_now_leaving
  gather_facts: false
  become: true
  any_errors_fatal: true
  tasks:
    - name: Activate the release
      ansible.builtin.import_role:
        name: raftfs
        tasks_from: switch
