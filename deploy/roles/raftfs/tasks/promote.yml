---
- name: Get the replication status of this site
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'replicate', 'status'] + raftfs_as_target }}"
  register: raftfs_has
  changed_when: false
  failed_when: false
  check_mode: false

- name: Require an available standby cluster
  ansible.builtin.assert:
    that: raftfs_has.rc == 0
    fail_msg: "{{ raftfs_cluster_id }} cannot be promoted: {{ raftfs_has.stderr }}"
    quiet: true

- name: Check that raftfs_promote names this cluster
  ansible.builtin.assert:
    that: raftfs_promote in ['', raftfs_cluster_id]
    fail_msg: "raftfs_promote is {{ raftfs_promote }}, but this inventory describes {{ raftfs_cluster_id }}."
    quiet: true

- name: Show the replication status
  ansible.builtin.debug:
    msg: "{{ raftfs_has.stdout_lines + ([] if raftfs_promote
      else ['No changes were made. To promote this cluster, add -e raftfs_promote=' ~ raftfs_cluster_id]) }}"

- name: Check that the source is unavailable
  when: raftfs_promote != '' and raftfs_other_urls | length > 0 and not raftfs_promote_anyway | bool
  block:
    - name: Query the other site
      ansible.builtin.import_tasks: other.yml
      vars:
        raftfs_other_questions: [[cluster, status]]

    - name: Prevent both sites from accepting writes
      ansible.builtin.assert:
        that: raftfs_other_said.results[0].rc != 0 or not (raftfs_other_said.results[0].stdout | from_json).quorum
        fail_msg: >-
          The other site is still available. To switch over without data loss, run change_sites.yml -e
          raftfs_change_to={{ raftfs_cluster_id }}. If its clients or the replicators cannot reach it, add -e
          raftfs_promote_anyway=true.
        quiet: true

- name: Promote the standby cluster
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'replicate', 'promote'] + raftfs_as_target }}"
  register: raftfs_promoted
  changed_when: raftfs_promoted.stdout != raftfs_has.stdout
  when: raftfs_promote != '' and not ansible_check_mode

- name: Show the recovery point and the next step
  ansible.builtin.debug:
    msg: "{{ raftfs_promoted.stdout_lines + [raftfs_cluster_id ~ ' now accepts writes. When the other site is back, run change_sites.yml -e
      raftfs_change_to=' ~ raftfs_cluster_id ~ ' with the inventory that lists the replicators.'] }}"
  when: raftfs_promoted is not skipped
