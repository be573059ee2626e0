---
# A timer and a service that take backups. backup.yml starts the same service.
- name: Create the backup directory
  ansible.builtin.file:
    path: "{{ raftfs_backup_dir }}"
    state: directory
    owner: "{{ raftfs_owner_now }}"
    group: "{{ raftfs_owner_now }}"
    mode: "0700"
  vars: # in check mode, the user may not exist yet
    raftfs_owner_now: "{{ omit if ansible_check_mode and raftfs_account is changed else raftfs_user }}"

- name: Install the off-site step
  ansible.builtin.template:
    src: backup-offsite.sh.j2
    dest: "{{ raftfs_etc }}/backup-offsite.sh"
    owner: root
    group: root
    mode: "0600"
  no_log: true
  diff: false
  when: raftfs_backup_offsite | length > 0

- name: Remove the off-site step and its secrets
  ansible.builtin.file:
    path: "{{ raftfs_etc }}/backup-offsite.sh"
    state: absent
  when: raftfs_backup_offsite | length == 0

- name: Write the systemd service and timer
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: /etc/systemd/system/{{ item }}
    owner: root
    group: root
    mode: "0644"
  loop: [raftfs-backup.service, raftfs-backup.timer]
  register: raftfs_backup_units

- name: Start the timer
  ansible.builtin.systemd_service:
    name: raftfs-backup.timer
    enabled: true
    state: "{{ 'restarted' if raftfs_backup_units is changed else 'started' }}"
    daemon_reload: true
  when: not (ansible_check_mode and raftfs_backup_units is changed)
