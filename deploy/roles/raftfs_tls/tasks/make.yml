---
# Makes the CA and the certificates on the controller, which the key of the CA never leaves.
- name: Create the CA
  ansible.builtin.command:
    argv: ["{{ raftfs_tls_command }}", certs, ca, "{{ raftfs_tls_dir }}", --name, "{{ raftfs_tls_ca_name }}"]
    creates: "{{ raftfs_tls_dir }}/ca.crt"
  delegate_to: localhost
  become: false
  run_once: true
  when: not (raftfs_tls_dir ~ '/ca.crt') is file

- name: Inspect the existing certificates
  ansible.builtin.command:
    argv: "{{ [raftfs_tls_command, 'certs', 'show', '--json'] + query('ansible.builtin.fileglob', raftfs_tls_dir ~ '/*.crt') }}"
  delegate_to: localhost
  become: false
  run_once: true
  register: raftfs_tls_shown
  changed_when: false
  check_mode: false
  when: (raftfs_tls_dir ~ '/ca.crt') is file

- name: Issue missing, outdated or expiring certificates
  ansible.builtin.command:
    argv: "{{ [raftfs_tls_command, 'certs', 'issue', raftfs_tls_dir, item.name, '--replace', '--days', raftfs_tls_days | string]
      + (item.hosts | default(raftfs_tls_names) + item.names | default([])) | map('regex_replace', '^', '--host=') }}"
  delegate_to: localhost
  become: false
  changed_when: true
  loop: "{{ raftfs_tls_parts }}"
  loop_control:
    label: "{{ item.name }}"
  when: raftfs_tls_renew | bool or raftfs_tls_shown.stdout | default('[]') | from_json
    | raftfs_certificate_is_due(raftfs_tls_dir, item.name, item.hosts | default(raftfs_tls_names) + item.names | default([]),
      raftfs_tls_days_left_min | int)
