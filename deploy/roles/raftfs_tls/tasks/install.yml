---
# Only files that differ are copied, as each copy takes two round trips to the machine.
- name: Check the installed certificate files
  ansible.builtin.shell:
    cmd: "sha256sum {{ raftfs_tls_on_machine }}/*; stat --format '%a %U %n' {{ raftfs_tls_on_machine }}/*"
  register: raftfs_tls_there
  changed_when: false
  failed_when: false
  check_mode: false

- name: Create the certificate directory
  ansible.builtin.file:
    path: "{{ raftfs_tls_on_machine }}"
    state: directory
    owner: root
    group: root
    mode: "0755"
  when: raftfs_tls_there.rc != 0

- name: Install the trusted CA certificates
  ansible.builtin.copy:
    content: "{{ raftfs_tls_content }}"
    dest: "{{ raftfs_tls_file }}"
    owner: root
    group: root
    mode: "0644"
  when:
    - raftfs_tls_trusted | length > 0
    - raftfs_tls_content | hash('sha256') ~ '  ' ~ raftfs_tls_file not in raftfs_tls_there.stdout_lines
      or '644 root ' ~ raftfs_tls_file not in raftfs_tls_there.stdout_lines
  vars:
    raftfs_tls_file: "{{ raftfs_tls_on_machine }}/ca.crt"
    raftfs_tls_content: "{{ lookup('ansible.builtin.file', *raftfs_tls_trusted, wantlist=true, rstrip=true) | join('\n') }}\n"

- name: Install certificates, keys and gateway tokens
  ansible.builtin.copy:
    src: "{{ raftfs_tls_source }}"
    dest: "{{ raftfs_tls_file }}"
    owner: root
    group: root
    mode: "0{{ raftfs_tls_mode }}"
  loop: "{{ raftfs_tls_parts | product(['crt', 'key']) | list
    + raftfs_tls_parts | selectattr('file', 'in', ['s3', 'webdav']) | product(['token']) | list }}"
  loop_control:
    label: "{{ item[0].file }}.{{ item[1] }}"
  when:
    - not ansible_check_mode or raftfs_tls_source is file
    - lookup('ansible.builtin.file', raftfs_tls_source, rstrip=false) | hash('sha256') ~ '  ' ~ raftfs_tls_file
      not in raftfs_tls_there.stdout_lines
      or raftfs_tls_mode ~ ' root ' ~ raftfs_tls_file not in raftfs_tls_there.stdout_lines
  vars:
    raftfs_tls_source: "{{ raftfs_tls_dir }}/{{ item[0].name }}.{{ item[1] }}"
    raftfs_tls_file: "{{ raftfs_tls_on_machine }}/{{ item[0].file }}.{{ item[1] }}"
    raftfs_tls_mode: "{{ '644' if item[1] == 'crt' else '600' }}"
  no_log: true
  diff: false
