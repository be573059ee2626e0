---
- name: Create the credentials directory
  ansible.builtin.file:
    path: "{{ raftfs_tls_on_machine }}"
    state: directory
    owner: root
    group: root
    mode: "0755"
  when: raftfs_insecure | bool

- name: Install the credentials for the other site
  ansible.builtin.copy:
    src: "{{ raftfs_other_files[item] }}"
    dest: "{{ raftfs_tls_on_machine }}/{{ raftfs_sites.there.files[item] }}"
    owner: root
    group: root
    mode: "0600"
  loop: "{{ raftfs_other_files | list }}"
  register: raftfs_other_written
  no_log: true
  diff: false

- name: Write the systemd unit
  ansible.builtin.import_tasks: unit.yml
  vars:
    raftfs_unit: raftfs-replicator
