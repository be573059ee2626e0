---
- name: Set the owner of the data directory
  ansible.builtin.file:
    path: "{{ raftfs_data_dir }}"
    state: directory
    owner: "{{ raftfs_owner_now }}"
    group: "{{ raftfs_owner_now }}"
    mode: "0700"
  vars: # in check mode, the user may not exist yet
    raftfs_owner_now: "{{ omit if ansible_check_mode and raftfs_account is changed else raftfs_user }}"

- name: Install the files of identity providers
  ansible.builtin.include_tasks: providers.yml
  when: raftfs_provider_files | length > 0

- name: Validate and write the configuration file
  ansible.builtin.template:
    src: node.toml.j2
    dest: "{{ raftfs_etc }}/node.toml"
    owner: root
    group: "{{ raftfs_user }}"
    mode: "0640"
    validate: "{{ raftfs_release_dir }}/bin/raftfs node check --config %s"

- name: Write the systemd unit
  ansible.builtin.import_tasks: unit.yml
  vars:
    raftfs_unit: raftfs-node

- name: Find the files of former identity providers
  ansible.builtin.find:
    paths: "{{ raftfs_etc }}"
    patterns: [provider-*.secret, provider-*.ca, provider-*.keys_file]
    excludes: "{{ raftfs_provider_files or omit }}"
  register: raftfs_former_provider_files

- name: Delete the files of former identity providers
  ansible.builtin.file:
    path: "{{ item }}"
    state: absent
  loop: "{{ raftfs_former_provider_files.files | map(attribute='path') }}"
