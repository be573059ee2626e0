---
# Finds out which data each survivor has, and which writes could be lost. This stops the nodes; without a confirmation of the
# recovery, they are started again.
- name: Determine the lost hosts
  ansible.builtin.set_fact:
    raftfs_lost_hosts: "{{ groups['raftfs_nodes'] | difference(groups['raftfs_now_survivor']) | sort }}"

- name: Check that the confirmation matches the cluster and the lost hosts
  ansible.builtin.assert:
    that:
      - raftfs_recover == raftfs_cluster_id
      - raftfs_recover_lost.split(',') | select | sort == raftfs_lost_hosts
    fail_msg: >-
      No changes were made. To confirm the recovery, name the cluster and exactly the lost hosts:
      raftfs_recover={{ raftfs_cluster_id }} raftfs_recover_lost={{ raftfs_lost_hosts | join(',') }}
    quiet: true
  run_once: true
  when: raftfs_recover | length > 0

- name: Check for an interrupted recovery
  ansible.builtin.assert:
    that: "'recovery.json' not in raftfs_left.stdout_lines"
    fail_msg: >-
      A recovery of {{ raftfs_me.id }} was started but interrupted. To finish it, run `systemctl start raftfs-node` on
      {{ inventory_hostname }}.
    quiet: true

- name: Check whether the cluster has a quorum
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, status, --json, --timeout, "10"]
  environment: "{{ raftfs_environment }}"
  register: raftfs_asked
  changed_when: false
  failed_when: false
  check_mode: false

# Exit codes 2 and 7 stand for a wrong configuration and for rejected credentials, which say nothing about the quorum.
- name: Require a valid answer about the quorum
  ansible.builtin.assert:
    that: raftfs_asked.rc not in [2, 7]
    fail_msg: >-
      No changes were made. `raftfs cluster status` cannot tell whether the cluster has a quorum:
      {{ raftfs_asked.stderr | default('') }} Fix that, and run this playbook again.
    quiet: true

- name: Prevent recovery of a cluster that has a quorum
  ansible.builtin.assert:
    that: raftfs_asked.rc != 0 or not (raftfs_asked.stdout | from_json).quorum
    fail_msg: "The cluster has a quorum, so it does not need recovery. To replace a lost member, run replace_node.yml."
    quiet: true

- name: Inspect the survivors
  when: not ansible_check_mode
  vars:
    raftfs_is_left_alone: "{{ raftfs_recover | length == 0 or raftfs_chosen.rc | default(1) != 0 }}"
  block:
    - name: Stop the node
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: stopped
      changed_when: raftfs_recover | length > 0

    - name: Inspect the data directory
      ansible.builtin.command:
        argv: "{{ raftfs_recover_words + ['--dry-run', '--json'] }}"
      register: raftfs_surveyed
      changed_when: false

    - name: Copy the inspection reports to all survivors
      ansible.builtin.copy:
        content: "{{ hostvars[item].raftfs_surveyed.stdout }}\n"
        dest: "{{ raftfs_etc }}/survivor-{{ item }}.json"
        owner: root
        group: "{{ raftfs_user }}"
        mode: "0640"
      changed_when: false
      diff: false
      loop: "{{ groups['raftfs_now_survivor'] | difference([inventory_hostname]) }}"

    - name: Compare this survivor with the others
      ansible.builtin.command:
        argv: "{{ raftfs_recover_words + ['--dry-run'] + raftfs_compared }}"
      register: raftfs_compared_text
      changed_when: false

    # Only one machine is asked: if two survivors are equally good, each would name itself.
    - name: Select the best survivor
      ansible.builtin.command:
        argv: "{{ raftfs_recover_words + ['--dry-run', '--json'] + raftfs_compared }}"
      register: raftfs_chosen
      changed_when: false
      run_once: true

    - name: Show the inspection results
      ansible.builtin.debug:
        msg: "{{ raftfs_compared_text.stdout_lines | reject('match', raftfs_not_shown) | list }}"
      vars: # the comparison is the same on all machines, so only the first one shows it
        raftfs_not_shown: "{{ '(?i)^survivors' if inventory_hostname != ansible_play_hosts[0] else '^$' }}"

  always:
    - name: Restart the node unchanged
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: started
        no_block: true
      changed_when: false
      when: raftfs_is_left_alone | bool

    - name: Remove the inspection reports
      ansible.builtin.file:
        path: "{{ raftfs_etc }}/survivor-{{ item }}.json"
        state: absent
      changed_when: false
      loop: "{{ groups['raftfs_now_survivor'] }}"
      when: raftfs_is_left_alone | bool

- name: Warn that a witness lacks the large files
  ansible.builtin.debug:
    msg: >-
      {{ raftfs_me.id }} is the witness. It has all names and small files, but almost no large files. If only the witness
      survived, rescue the disk of a data node or restore a backup instead of recovering from it.
  when: raftfs_witness | default(false) | bool

- name: Show the recovery command
  ansible.builtin.debug:
    msg:
      - "The best survivor is {{ (raftfs_chosen.stdout | from_json).choose }}. These hosts are considered lost and must never be
        started again: {{ raftfs_lost_hosts | join(', ') }}"
      - "If they are permanently lost and you accept the possible data loss shown above, run this playbook again with:
        -e raftfs_recover={{ raftfs_cluster_id }} -e raftfs_recover_lost={{ raftfs_lost_hosts | join(',') }}"
  run_once: true
  when: raftfs_recover | length == 0 and not ansible_check_mode
