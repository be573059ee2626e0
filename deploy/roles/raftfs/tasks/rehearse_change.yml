---
- name: Look at both sites
  ansible.builtin.import_tasks: sites.yml

- name: Refuse unless one site follows the other
  ansible.builtin.assert:
    that: raftfs_pair.target != ''
    fail_msg: "Nothing is changed. {{ raftfs_pair.says }}"
    quiet: true

- name: Keep how the sites stand
  ansible.builtin.set_fact:
    raftfs_before: "{{ raftfs_pair }}"
    raftfs_rehearsal_time: "{{ now(utc=true, fmt='%Y-%m-%d %H:%M:%S UTC') }}"

- name: Say what is to come
  ansible.builtin.debug:
    msg: >-
      {{ raftfs_pair.says }} The rehearsal changes to {{ raftfs_pair[raftfs_pair.target].id }}, and back. If it is cut off, doctor.yml
      says which site takes writes, and what to run.
  changed_when: ansible_check_mode

- name: Rehearse
  when: not ansible_check_mode
  vars:
    raftfs_at_source: "{{ raftfs_sites[raftfs_pair.source] | raftfs_site_words('endpoint', raftfs_tls_on_machine) }}"
    raftfs_at_target: "{{ raftfs_sites[raftfs_pair.target] | raftfs_site_words('endpoint', raftfs_tls_on_machine) }}"
    raftfs_rehearsal_text: "rehearsal of {{ raftfs_rehearsal_time }}, after {{ raftfs_promotions | default([]) | length }} changes"
    raftfs_first: "{{ raftfs_before[raftfs_before.source].id }}"
  block:
    - name: Try the sites before the change
      ansible.builtin.import_tasks: prove.yml

    - name: Change to the target
      ansible.builtin.import_tasks: change.yml
      vars:
        raftfs_new: "{{ raftfs_before.target }}"

    - name: Try the changed sites
      ansible.builtin.import_tasks: prove.yml

    - name: Change back
      ansible.builtin.import_tasks: change.yml
      vars:
        raftfs_new: "{{ raftfs_before.source }}"

    - name: Try the sites after the change back
      ansible.builtin.import_tasks: prove.yml

    - name: Remove the file
      ansible.builtin.command:
        argv: "{{ [raftfs_command, 'rm', raftfs_rehearsal_file] + raftfs_at_source }}"
      changed_when: true

    - name: Say how long writes were refused
      ansible.builtin.debug:
        msg:
          - "Rehearsed: {{ raftfs_pair.says }}"
          - "Neither took writes for at most {{ raftfs_promotions[:1] | raftfs_seconds }} s on the way there, and
            {{ raftfs_promotions[1:] | raftfs_seconds }} s on the way back."
          - "{{ raftfs_first }} refused writes for at most {{ raftfs_promotions | raftfs_seconds }} s."

  rescue:
    - name: See where it has ended
      ansible.builtin.import_tasks: sites.yml

    - name: Say which site takes writes
      ansible.builtin.fail:
        msg:
          - The rehearsal has failed; the reason stands above.
          - "{{ raftfs_pair.says }}"
          - "{{ 'The sites are as before.' if raftfs_pair.source == raftfs_before.source
            else ('To' if raftfs_pair.source else 'After that, to') ~ ' have the sites as before, run change_sites.yml -e raftfs_change_to='
            ~ raftfs_first }}"
          - "{{ raftfs_rehearsal_file }} may be left, and can be removed."
