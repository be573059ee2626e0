---
# Files for a Prometheus that is installed and configured in another way.
- name: Write the scrape configuration
  ansible.builtin.template:
    src: raftfs-scrape.yml.j2
    dest: "{{ raftfs_prometheus_dir }}/raftfs-scrape.yml"
    owner: root
    group: root
    mode: "0644"

- name: Write the alert rules
  ansible.builtin.copy:
    src: "{{ role_path | realpath }}/../../prometheus/alerts.yml"
    dest: "{{ raftfs_prometheus_dir }}/raftfs-alerts.yml"
    owner: root
    group: root
    mode: "0644"

- name: Install the CA certificate
  ansible.builtin.copy:
    content: "{{ lookup('ansible.builtin.file', *raftfs_prometheus_trusted, wantlist=true, rstrip=true) | join('\n') }}\n"
    dest: "{{ raftfs_prometheus_dir }}/raftfs-ca.crt"
    owner: root
    group: root
    mode: "0644"
  when: not raftfs_insecure | bool and raftfs_prometheus_trusted | length > 0
  vars:
    raftfs_prometheus_trusted: "{{ ['ca.crt', 'next/ca.crt', 'previous/ca.crt']
      | map('regex_replace', '^', raftfs_tls_dir ~ '/') | select('file') }}"

- name: Install the access token for scraping
  ansible.builtin.copy:
    src: "{{ raftfs_tls_dir }}/prometheus.token"
    dest: "{{ raftfs_prometheus_dir }}/raftfs.token"
    owner: root
    group: "{{ raftfs_prometheus_group }}"
    mode: "0640"
  no_log: true
  diff: false
  when: not raftfs_insecure | bool and (not ansible_check_mode or (raftfs_tls_dir ~ '/prometheus.token') is file)
