---
# raftfs_command_word: add or replace. Both can be repeated after an interruption.
- name: Register the new node through an existing member
  delegate_to: "{{ groups['raftfs_now_member'] | first }}"
  block:
    - name: Wait for the other members to catch up
      ansible.builtin.import_tasks: settled.yml
      vars:
        raftfs_away: ["{{ raftfs_me.id }}"]

    - name: Update the cluster membership
      ansible.builtin.command:
        argv: ["{{ raftfs_command }}", cluster, "{{ raftfs_command_word }}", "{{ raftfs_me.id }}", --peer, "{{ raftfs_me.peer }}",
               --url, "{{ raftfs_me.url }}", --no-wait, --timeout, "{{ raftfs_settle_s_max | string }}"]
      environment: "{{ raftfs_environment }}"
      changed_when: true
      when: raftfs_membership | default('') != 'learner'
      vars:
        raftfs_membership: "{{ (raftfs_settled.stdout | from_json).members | selectattr('id', 'equalto', raftfs_me.id)
          | map(attribute='role') | first | default('') }}"

    # Before the node starts, or it would fetch more chunks than its disk holds.
    - name: Make the new member the witness
      ansible.builtin.include_tasks:
        file: witness.yml
        apply:
          delegate_to: "{{ groups['raftfs_now_member'] | first }}"
      when: raftfs_witness | default(false) | bool

- name: Activate the release if the host had a different one
  ansible.builtin.import_tasks: switch.yml

- name: Start the node and wait until it is a voter and has caught up
  ansible.builtin.import_tasks: start.yml
