---
# The members that await their turn have the new configuration too, and would fail at their next start.
- name: Restore the previous configuration
  ansible.legacy.raftfs_service:
    name: node
    state: restored
    etc: "{{ raftfs_etc }}"
  delegate_to: "{{ item }}"
  loop: "{{ ansible_play_hosts_all }}"
  throttle: 1
  when: item == inventory_hostname or hostvars[item].raftfs_turn != 'down'

- name: Start the node as it was before
  when: raftfs_seen.release != ''
  block:
    - name: Roll back to the previous release
      ansible.builtin.file:
        src: "{{ raftfs_seen.release }}"
        dest: "{{ raftfs_root }}/current"
        state: link

    - name: Start the previous release
      ansible.builtin.systemd_service:
        name: raftfs-node.service
        state: restarted
      register: raftfs_rolled_back
      ignore_errors: true

- name: Report the failed start
  ansible.builtin.fail:
    msg: >-
      {{ raftfs_me.id }} did not start with {{ raftfs_release_dir }}, and
      {{ 'is down' if raftfs_rolled_back is skipped or raftfs_rolled_back is failed
      else 'was rolled back to ' ~ raftfs_seen.release ~ ' and its previous configuration' }}.
      No further members were changed. Run `journalctl -u raftfs-node` on the host for the cause.
