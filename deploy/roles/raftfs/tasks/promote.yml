---
- name: Ask what this site has of its source
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'follow', '--status'] + raftfs_as_target }}"
  register: raftfs_has
  changed_when: false
  failed_when: false
  check_mode: false

- name: Refuse a cluster that is no target, or does not serve
  ansible.builtin.assert:
    that: raftfs_has.rc == 0
    fail_msg: "{{ raftfs_cluster_id }} cannot be promoted: {{ raftfs_has.stderr }}"
    quiet: true

- name: Refuse the name of another cluster
  ansible.builtin.assert:
    that: raftfs_promote in ['', raftfs_cluster_id]
    fail_msg: "raftfs_promote is {{ raftfs_promote }}, and this is the inventory of {{ raftfs_cluster_id }}"
    quiet: true

- name: Say what it has
  ansible.builtin.debug:
    msg: "{{ raftfs_has.stdout_lines + ([] if raftfs_promote
      else ['Nothing is changed. To promote it, add -e raftfs_promote=' ~ raftfs_cluster_id]) }}"

- name: See whether the source is lost
  when: raftfs_promote != '' and raftfs_other_urls | length > 0 and not raftfs_promote_anyway | bool
  block:
    - name: Ask the other site
      ansible.builtin.import_tasks: other.yml
      vars:
        raftfs_other_questions: [[cluster, status]]

    - name: Refuse to let two sites take writes
      ansible.builtin.assert:
        that: raftfs_other_said.results[0].rc != 0 or not (raftfs_other_said.results[0].stdout | from_json).quorum
        fail_msg: >-
          The other site serves: change_sites.yml -e raftfs_change_to={{ raftfs_cluster_id }} loses nothing. If its clients or the
          replicators cannot reach it, add -e raftfs_promote_anyway=true
        quiet: true

- name: Promote
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'follow', '--promote'] + raftfs_as_target }}"
  register: raftfs_promoted
  changed_when: raftfs_promoted.stdout != raftfs_has.stdout
  when: raftfs_promote != '' and not ansible_check_mode

- name: Say up to when it has everything
  ansible.builtin.debug:
    msg: "{{ raftfs_promoted.stdout_lines + [raftfs_cluster_id ~ ' takes writes. When the other site is back, run change_sites.yml -e
      raftfs_change_to=' ~ raftfs_cluster_id ~ ' with the inventory that has the replicators'] }}"
  when: raftfs_promoted is not skipped
