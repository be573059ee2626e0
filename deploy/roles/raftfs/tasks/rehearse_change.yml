---
- name: Check replication
  ansible.builtin.import_tasks: sites.yml

- name: Require active replication between the sites
  ansible.builtin.assert:
    that: raftfs_pair.target != ''
    fail_msg: "No changes were made. {{ raftfs_pair.says }}"
    quiet: true

- name: Record the initial replication state
  ansible.builtin.set_fact:
    raftfs_before: "{{ raftfs_pair }}"
    raftfs_rehearsal_time: "{{ now(utc=true, fmt='%Y-%m-%d %H:%M:%S UTC') }}"

- name: Show the rehearsal plan
  ansible.builtin.debug:
    msg: >-
      {{ raftfs_pair.says }} The rehearsal switches over to {{ raftfs_pair[raftfs_pair.target].id }} and back. If it is
      interrupted, run doctor.yml to see which site accepts writes and what to run next.
  changed_when: ansible_check_mode

- name: Rehearse the switchover
  when: not ansible_check_mode
  vars:
    raftfs_at_source: "{{ raftfs_sites[raftfs_pair.source] | raftfs_site_words('endpoint', raftfs_tls_on_machine) }}"
    raftfs_at_target: "{{ raftfs_sites[raftfs_pair.target] | raftfs_site_words('endpoint', raftfs_tls_on_machine) }}"
    raftfs_rehearsal_text: "rehearsal of {{ raftfs_rehearsal_time }}, after {{ raftfs_promotions | default([]) | length }} changes"
    raftfs_first: "{{ raftfs_before[raftfs_before.source].id }}"
  block:
    - name: Test replication before the switchover
      ansible.builtin.import_tasks: prove.yml

    - name: Switch over to the standby
      ansible.builtin.import_tasks: change.yml
      vars:
        raftfs_new: "{{ raftfs_before.target }}"

    - name: Test replication after the switchover
      ansible.builtin.import_tasks: prove.yml

    - name: Switch back
      ansible.builtin.import_tasks: change.yml
      vars:
        raftfs_new: "{{ raftfs_before.source }}"

    - name: Test replication after switching back
      ansible.builtin.import_tasks: prove.yml

    - name: Remove the test file
      ansible.builtin.command:
        argv: "{{ [raftfs_command, 'rm', raftfs_rehearsal_file] + raftfs_at_source }}"
      changed_when: true

    - name: Report the write downtime
      ansible.builtin.debug:
        msg:
          - "The rehearsal succeeded. {{ raftfs_pair.says }}"
          - "Writes were unavailable on both sites for at most {{ raftfs_promotions[:1] | raftfs_seconds }} s during the
            switchover and {{ raftfs_promotions[1:] | raftfs_seconds }} s while switching back."
          - "{{ raftfs_first }} rejected writes for at most {{ raftfs_promotions | raftfs_seconds }} s."

  rescue:
    - name: Get the replication state after the failure
      ansible.builtin.import_tasks: sites.yml

    - name: Report which site accepts writes
      ansible.builtin.fail:
        msg:
          - The rehearsal failed; see the error above.
          - "{{ raftfs_pair.says }}"
          - "{{ 'Both sites have their original roles.' if raftfs_pair.source == raftfs_before.source
            else ('To' if raftfs_pair.source else 'After that, to') ~ ' restore the original roles, run change_sites.yml -e raftfs_change_to='
            ~ raftfs_first }}"
          - "{{ raftfs_rehearsal_file }} may have been left behind. You can delete it."
