---
# Installs the client secrets and other files of the identity providers. systemd passes them to the node.
- name: Install the client secrets of identity providers
  ansible.builtin.copy:
    content: "{{ raftfs_provider_secrets[item] }}"
    dest: "{{ raftfs_etc }}/provider-{{ item }}.secret"
    owner: root
    group: root
    mode: "0600"
  loop: "{{ raftfs_provider_secrets | list }}"
  register: raftfs_secrets_written
  no_log: true
  diff: false

- name: Install the CA certificates and public keys of identity providers
  ansible.builtin.copy:
    src: "{{ raftfs_provider_copies[item] }}"
    dest: "{{ raftfs_etc }}/{{ item }}"
    owner: root
    group: root
    mode: "0644"
  loop: "{{ raftfs_provider_copies | list }}"
  register: raftfs_copies_written
