---
# For a play that lists this role. It configures a node after the checks of site.yml, but starts and restarts none.
- name: Validate the inventory
  ansible.builtin.import_tasks: inventory.yml

- name: Check the hosts
  ansible.builtin.import_tasks: machine.yml

- name: Compare the controller's secrets with those of the hosts
  ansible.builtin.include_role:
    name: raftfs_tls
    tasks_from: check
  when: not raftfs_insecure | bool

- name: Require the root token
  ansible.builtin.fail:
    msg: "{{ raftfs_tls_dir }}/root.token is missing. List the role raftfs_tls before this one, or run site.yml."
  when: not raftfs_insecure | bool and raftfs_root_token_now == '' and not ansible_check_mode

- name: Check the node
  ansible.builtin.import_tasks: node_ready.yml
  vars:
    raftfs_expects: site

- name: Install raftfs
  ansible.builtin.import_tasks: install.yml

- name: Configure the node
  ansible.builtin.import_tasks: configure.yml
