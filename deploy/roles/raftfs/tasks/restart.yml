---
# Restarts one member that serves, or all that do not. Before and after it, the playbook waits until the members have all
# data. An error stops the play, and the members that were not restarted yet continue unchanged.
- name: Prepare the other members
  ansible.builtin.include_tasks: handover.yml
  when: raftfs_turn != 'down'

- name: Restart the node, with rollback on failure
  when: raftfs_wanted.has_to_start | bool
  block:
    - name: Activate the release
      ansible.builtin.import_tasks: switch.yml

    - name: Restart the node
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: restarted
        daemon_reload: true

  rescue:
    - name: Roll back
      ansible.builtin.include_tasks: rollback.yml

- name: Wait for this member to catch up
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_asked_url: "{{ raftfs_local_url }}"

- name: Record the configuration that the service started with
  ansible.builtin.import_tasks: applied.yml
  when: raftfs_wanted.has_to_start | bool
