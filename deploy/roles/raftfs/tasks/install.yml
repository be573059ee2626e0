---
# Runs after the preflight, which has set raftfs_seen, with the release that is in use.
- name: Check for missing packages
  ansible.builtin.command:
    argv: "{{ ['dpkg-query', '--show', '--showformat', '${Package} ${db:Status-Abbrev}\n'] + raftfs_packages_here }}"
  register: raftfs_packages_found
  changed_when: false
  failed_when: false
  check_mode: false

- name: Install packages
  ansible.builtin.apt:
    name: "{{ raftfs_packages_here }}"
    update_cache: true
    install_recommends: false
  when: raftfs_packages_found.rc != 0

- name: Create the system group
  ansible.builtin.group:
    name: "{{ raftfs_user }}"
    system: true

- name: Create the system user
  ansible.builtin.user:
    name: "{{ raftfs_user }}"
    group: "{{ raftfs_user }}"
    system: true
    home: "{{ raftfs_data_dir }}"
    create_home: false
    shell: /usr/sbin/nologin
  register: raftfs_account

- name: Create the configuration directory
  ansible.builtin.file:
    path: "{{ raftfs_etc }}"
    state: directory
    owner: root
    group: root
    mode: "0755"

- name: Install the release
  ansible.builtin.import_tasks: release.yml

# A machine that already uses a release gets another one only by restart.yml, one member after the other.
- name: Activate the first release
  ansible.builtin.import_tasks: switch.yml
  when: raftfs_seen.release | length == 0

# `umount` runs the command under its second name, and the command then prints the files that could not be saved.
- name: Link the raftfs command and the umount helper
  ansible.builtin.file:
    src: "{{ raftfs_command }}"
    dest: "{{ item }}"
    state: link
    force: "{{ ansible_check_mode }}"
  loop: "{{ ['/usr/local/bin/raftfs'] + (['/sbin/umount.fuse.raftfs'] if inventory_hostname in groups['raftfs_clients'] | default([]) else []) }}"
