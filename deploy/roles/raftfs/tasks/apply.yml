---
# Applies raftfs_apply_file, except on a standby: its replicated paths are read-only, and a key created there would
# hide the source's key of the same name, and so survive its revocation.
- name: Check whether the cluster is a standby
  ansible.builtin.command:
    argv: "{{ [raftfs_command, 'replicate', 'status', '--json', '--timeout', raftfs_settle_s_max | string] + raftfs_as_target }}"
  register: raftfs_standby_asked
  changed_when: false
  failed_when: raftfs_standby_asked.rc not in [0, 3] # 3: it has never been one
  check_mode: false
  run_once: true
  when: raftfs_is_up | bool

- name: Report that the apply file is skipped
  ansible.builtin.debug:
    msg: "{{ raftfs_cluster_id }} is a standby, so raftfs_apply_file is skipped. Run site.yml again after a failover."
  run_once: true
  when: raftfs_is_standby | bool

- name: Report that the apply file would be applied
  ansible.builtin.debug:
    msg: "{{ raftfs_apply_file }} would be applied once the cluster is up."
  changed_when: true
  run_once: true
  when: not raftfs_is_up | bool and not raftfs_is_standby | bool

- name: Apply buckets, keys and settings
  ansible.legacy.raftfs_apply:
    command: ["{{ raftfs_command }}"]
    content: "{{ lookup('ansible.builtin.file', raftfs_apply_file) }}"
    secrets: "{{ raftfs_apply_secrets }}"
    options: ["--wait={{ raftfs_settle_s_max }}"]
  environment: "{{ raftfs_environment }}"
  run_once: true
  when: raftfs_is_up | bool and not raftfs_is_standby | bool
