---
# survey.yml has set raftfs_has_moved. All steps can be repeated after an interruption.
- name: Check that the quorum does not need this member
  ansible.builtin.assert:
    that: raftfs_status | raftfs_can_stop(raftfs_me.id) | bool
    fail_msg: "{{ raftfs_me.id }} was not moved, because {{ raftfs_quorum_advice }}"
    quiet: true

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
    raftfs_asked_url: "{{ raftfs_local_url }}"

- name: Record the configuration that the service started with
  ansible.builtin.import_tasks: applied.yml
