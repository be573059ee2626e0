---
- name: Verify all backups
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", backup, verify, "{{ raftfs_restore_from }}"]
  register: raftfs_verified
  changed_when: false
  failed_when: false
  check_mode: false
  when: raftfs_restore_verify | bool

- name: Fail if a backup is corrupt
  ansible.builtin.assert:
    that: raftfs_verified.rc == 0
    fail_msg: >-
      {{ (raftfs_verified.stdout_lines + raftfs_verified.stderr_lines) | join(' | ') }}. If the backup that you want is
      not affected, set raftfs_restore_verify=false. Restored files are always verified against their checksums.
    quiet: true
  when: raftfs_restore_verify | bool

- name: Restore or rehearse
  block:
    - name: Copy the private key to the host temporarily
      ansible.builtin.copy:
        src: "{{ raftfs_restore_identity }}"
        dest: "{{ raftfs_lent_identity }}"
        owner: root
        group: root
        mode: "0600"
      changed_when: false
      diff: false
      when: raftfs_lent_identity in raftfs_restore_words

    - name: Copy the root token to the host temporarily
      ansible.builtin.copy:
        content: "{{ raftfs_root_token_now }}"
        dest: "{{ raftfs_lent_token }}"
        owner: root
        group: root
        mode: "0600"
      changed_when: false
      no_log: true
      diff: false
      when: not raftfs_insecure | bool and not raftfs_restore_rehearse | bool

    - name: Restore the backup
      ansible.builtin.command:
        argv: "{{ raftfs_restore_words }}"
      environment: "{{ raftfs_environment | combine({} if raftfs_insecure | bool else {'RAFTFS_TOKEN': '@' ~ raftfs_lent_token}) }}"
      register: raftfs_restored
      changed_when: (raftfs_restored.stdout | from_json).written > 0
      when: not raftfs_restore_rehearse | bool

    - name: Rehearse the restore
      ansible.builtin.include_tasks: rehearse.yml
      when: raftfs_restore_rehearse | bool and not ansible_check_mode

  always:
    - name: Remove the root token and the private key from the host
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: ["{{ raftfs_lent_token }}", "{{ raftfs_lent_identity }}"]
      changed_when: false

- name: Show the result
  ansible.builtin.debug:
    msg: >-
      {{ 'Rehearsed: ' if raftfs_restore_rehearse | bool else '' }}backup {{ raftfs_done.backup.name }} of cluster
      {{ raftfs_done.backup.cluster_id }} ({{ raftfs_done.backup.files }} files, {{ raftfs_done.backup.directories }}
      directories, {{ raftfs_done.backup.size }} bytes): {{ raftfs_done.written }} written, {{ raftfs_done.same }}
      already present, {{ raftfs_done.skipped }} skipped. The result was verified against the backup.
  vars:
    raftfs_done: "{{ raftfs_restored.stdout | from_json }}"
  when: not ansible_check_mode

- name: Show what was left out or needs attention
  ansible.builtin.debug:
    msg: "{{ raftfs_notes }}"
  vars:
    raftfs_notes: "{{ (raftfs_restored.stdout | from_json).notes | default([]) }}"
  when: not ansible_check_mode and raftfs_notes | length > 0
