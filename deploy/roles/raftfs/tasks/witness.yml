---
# Makes the cluster's witness the one that raftfs_witness names. Runs on a member of a cluster that has a quorum.
- name: Get the current witness
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, capacity, --json, --timeout, "60"]
  environment: "{{ raftfs_environment }}"
  register: raftfs_placed
  changed_when: false
  check_mode: false
  run_once: true

- name: Change the witness
  when: raftfs_place_options | length > 0
  vars:
    raftfs_place_options: "{{ raftfs_witness_chosen | raftfs_witness_place_options(raftfs_placed.stdout | from_json) }}"
  block:
    # A new cluster needs a moment to reach the data format that has witnesses.
    - name: Set the placement of large files
      ansible.builtin.command:
        argv: "{{ [raftfs_command, 'cluster', 'place', '--json', '--timeout', '60'] + raftfs_place_options }}"
      environment: "{{ raftfs_environment }}"
      register: raftfs_witness_set
      until: "'upgrade_unfinished' not in raftfs_witness_set.stderr"
      retries: 60
      delay: 1
      changed_when: true
      run_once: true
      when: not ansible_check_mode

    - name: Report that the placement would change
      ansible.builtin.debug:
        msg: "The playbook would run: raftfs cluster place {{ raftfs_place_options | join(' ') }}"
      changed_when: true
      run_once: true
      when: ansible_check_mode
