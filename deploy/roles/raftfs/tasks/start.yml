---
# Starts a node that joins the cluster.
- name: Start the node
  ansible.builtin.systemd_service:
    name: raftfs-node.service
    state: started
    daemon_reload: true

- name: Wait until all members are available
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_asked_url: "{{ raftfs_local_url }}"

- name: Record the configuration that the service started with
  ansible.builtin.import_tasks: applied.yml
