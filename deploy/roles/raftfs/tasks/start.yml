---
# Starts all nodes at the same time. A new cluster needs that, as a node without data votes only when it has heard from all
# others; and so does one without a quorum.
- name: Start the node
  ansible.builtin.systemd_service:
    name: raftfs-node.service
    state: started
    daemon_reload: true

- name: Wait until all members are available
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_asked_url: "{{ raftfs_me.url }}"

- name: Record the configuration that the service started with
  ansible.builtin.import_tasks: applied.yml
