---
- name: Validate and write the configuration file
  ansible.builtin.template:
    src: frontend.toml.j2
    dest: "{{ raftfs_etc }}/frontend.toml"
    owner: root
    group: "{{ raftfs_user }}"
    mode: "0640"
    validate: "{{ raftfs_release_dir }}/bin/raftfs frontend check --config %s"
  register: raftfs_frontend_written

- name: Write the systemd unit
  ansible.builtin.import_tasks: unit.yml
  vars:
    raftfs_unit: raftfs-frontend
