---
# Restores the backup into a temporary cluster with one node on this machine. It runs in an empty network namespace, so no
# other process reaches it and all ports are free. It ends with its transient service, and its directory is removed.
- name: Create a directory for the temporary cluster
  ansible.builtin.tempfile:
    path: "{{ raftfs_restore_scratch }}"
    prefix: raftfs-rehearsal-
    state: directory
  changed_when: false
  register: raftfs_rehearsal

- name: Rehearse the restore
  block:
    - name: Restore into a temporary cluster and verify the result
      ansible.builtin.command:
        argv: "{{ ['systemd-run', '--quiet', '--wait', '--collect', '--pipe', '--property=PrivateNetwork=yes',
          '--property=ProtectSystem=strict', '--property=PrivateTmp=no',
          '--property=ReadWritePaths=' ~ raftfs_rehearsal.path, '--property=WorkingDirectory=' ~ raftfs_rehearsal.path,
          '--property=Nice=10', '--property=IOSchedulingClass=idle', '/bin/sh', '-euc', raftfs_script, 'sh', raftfs_command]
          + raftfs_restore_words[1:] + ([] if raftfs_restore_identity else ['--no-secrets']) }}"
      changed_when: false
      register: raftfs_restored
      vars:
        raftfs_script: >-
          raftfs=$1; shift;
          "$raftfs" dev up --dir scratch --nodes 1 --detach >&2;
          "$raftfs" "$@" --endpoint http://127.0.0.1:7400;
          "$raftfs" dev down --dir scratch >&2

    - name: Check that everything was restored
      ansible.builtin.assert:
        that: raftfs_done.written + raftfs_done.same == raftfs_done.backup.files + raftfs_done.backup.directories
        fail_msg: "The restore is incomplete: {{ raftfs_restored.stdout }}"
        quiet: true
      vars:
        raftfs_done: "{{ raftfs_restored.stdout | from_json }}"
      when: raftfs_restore_paths | length == 0

  always:
    - name: Remove the temporary cluster
      ansible.builtin.file:
        path: "{{ raftfs_rehearsal.path }}"
        state: absent
      changed_when: false
