---
# Restarts one member of a running cluster. Before and after it, the playbook waits until the members have all data. An error
# stops the play, and the members that were not restarted yet go on running unchanged.
- name: Wait for the other members to catch up
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_away: ["{{ raftfs_me.id }}"]

- name: Transfer leadership to another member
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", cluster, transfer]
  environment: "{{ raftfs_environment }}"
  register: raftfs_transferred
  changed_when: true
  until: raftfs_transferred.rc == 0
  retries: 10
  delay: 1
  when: # a cluster of one has no other member that could lead
    - (raftfs_settled.stdout | from_json).leader.id == raftfs_me.id
    - (raftfs_settled.stdout | from_json).members | length > 1

- name: Restart the node, with rollback on failure
  block:
    - name: Activate the release
      ansible.builtin.import_tasks: switch.yml

    - name: Restart the node
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: restarted
        daemon_reload: true

  rescue:
    - name: Roll back to the previous release
      ansible.builtin.file:
        src: "{{ raftfs_seen.release }}"
        dest: "{{ raftfs_root }}/current"
        state: link

    - name: Start the previous release
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: restarted
      when: raftfs_seen.release != raftfs_release_dir

    - name: Report the failed start
      ansible.builtin.fail:
        msg: >-
          {{ raftfs_me.id }} did not start with {{ raftfs_release_dir }} and was rolled back to
          {{ raftfs_seen.release }}. No further members were changed. Run `journalctl -u raftfs-node` on the host for
          the cause.

- name: Wait for this member to catch up
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_asked_url: "{{ raftfs_me.url }}"

- name: Record the configuration that the service started with
  ansible.builtin.import_tasks: applied.yml
