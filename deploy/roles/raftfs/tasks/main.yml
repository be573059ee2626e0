---
- name: Refer to the playbooks
  ansible.builtin.fail:
    msg: >-
      This role is a part of the raftfs playbooks, which coordinate the members. Instead of listing it in a play, use
      `import_playbook: raftfs.cluster.site` (docs/operations/ansible.md).
  when: raftfs_seen is not defined

- name: Configure the node
  ansible.builtin.import_tasks: configure.yml
