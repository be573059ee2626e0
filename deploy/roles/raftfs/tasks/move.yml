---
# survey.yml has set raftfs_has_moved. All steps can be repeated after an interruption.
- name: Compute the checksum of the node configuration
  ansible.builtin.import_tasks: wanted.yml
  vars:
    raftfs_service: node
    raftfs_taken_in: "{{ raftfs_node_taken_in }}"

- name: Start the node at its new address
  ansible.builtin.systemd_service:
    name: raftfs-node.service
    state: restarted
    daemon_reload: true

- name: Update the cluster membership
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, move, "{{ raftfs_me.id }}", --peer, "{{ raftfs_me.peer }}", --url, "{{ raftfs_me.url }}",
           --timeout, "60"]
  environment: "{{ raftfs_environment }}"
  changed_when: true

- name: Wait for the node to catch up
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_asked_url: "{{ raftfs_me.url }}"

- name: Record the configuration that the service started with
  ansible.builtin.import_tasks: applied.yml
