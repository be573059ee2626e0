---
- name: Set the owner of the data directory and of a chunk disk
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    owner: "{{ raftfs_owner_now }}"
    group: "{{ raftfs_owner_now }}"
    mode: "0700"
  loop: "{{ [raftfs_data_dir, raftfs_seen.chunk_disk.path | default('')] | select | list }}"
  vars: # in check mode, the user may not exist yet
    raftfs_owner_now: "{{ omit if ansible_check_mode and raftfs_account is changed else raftfs_user }}"

- name: Save the present configuration for a rollback
  ansible.legacy.raftfs_service:
    name: node
    state: saved
    etc: "{{ raftfs_etc }}"
  when: raftfs_seen.configured | length > 0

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

- name: Offer BBR to the node
  ansible.builtin.import_tasks: bbr.yml

- name: Restrict the peer port to members
  ansible.builtin.import_tasks: firewall.yml
  when: raftfs_firewall | bool

# systemd must first know that the node no longer requires the firewall, or it would stop the node too.
- name: Remove the firewall rules
  ansible.builtin.shell:  # noqa: command-instead-of-module
    cmd: systemctl daemon-reload && systemctl disable --now raftfs-firewall && rm {{ raftfs_drop_in }} && systemctl daemon-reload
    removes: "{{ raftfs_drop_in }}"
  vars:
    raftfs_drop_in: /etc/systemd/system/nftables.service.d/raftfs.conf
  when: not raftfs_firewall | bool
