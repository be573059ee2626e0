---
# Sets raftfs_wanted: see library/raftfs_service.py. raftfs_service: node, frontend, s3, webdav or replicator.
- name: Check for a pending restart of raftfs-{{ raftfs_service }}
  ansible.legacy.raftfs_service:
    name: "{{ raftfs_service }}"
    state: compared
    etc: "{{ raftfs_etc }}"
    release: "{{ raftfs_release_name }}"
    planned: "{{ raftfs_planned if ansible_check_mode else {} }}"
    is_changed: "{{ ansible_check_mode and raftfs_other_inputs[raftfs_service] | default([]) | select | list | length > 0 }}"
  register: raftfs_wanted
  vars: # what check mode has not written
    raftfs_unit_name: raftfs-{{ raftfs_service }}.service
    raftfs_planned: >-
      {{ dict(raftfs_tls_installed.paths | default([]) | product(['new']))
      | combine({'/etc/systemd/system/' ~ raftfs_unit_name: lookup('ansible.builtin.template', raftfs_unit_name ~ '.j2')}
                if raftfs_unit_file is defined else {})
      | combine({raftfs_etc ~ '/node.toml': lookup('ansible.builtin.template', 'node.toml.j2')}
                if raftfs_unit_file is defined and raftfs_service == 'node' else {}) }}
    raftfs_other_inputs:
      node: "{{ [raftfs_secrets_written.changed | default(false), raftfs_copies_written.changed | default(false)] }}"
      frontend: "{{ [raftfs_frontend_written.changed | default(false)] }}"
      replicator: "{{ [raftfs_other_written.changed | default(false)] }}"
