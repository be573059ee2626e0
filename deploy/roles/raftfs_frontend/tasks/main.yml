---
- name: Load the shared role variables
  ansible.builtin.import_role:
    name: raftfs
    tasks_from: variables

- name: Validate and write the configuration file
  ansible.builtin.template:
    src: frontend.toml.j2
    dest: "{{ raftfs_etc }}/frontend.toml"
    owner: root
    group: "{{ raftfs_user }}"
    mode: "0640"
    validate: "{{ raftfs_release_dir }}/bin/raftfs frontend check --config %s"

- name: Write the systemd unit
  ansible.builtin.include_role:
    name: raftfs
    tasks_from: unit
  vars:
    raftfs_unit: raftfs-frontend
