---
# Installs and enables a systemd service. raftfs_unit: its name, which is also that of its template.
- name: Write the systemd unit {{ raftfs_unit }}
  ansible.builtin.template:
    src: "{{ raftfs_unit }}.service.j2"
    dest: /etc/systemd/system/{{ raftfs_unit }}.service
    owner: root
    group: root
    mode: "0644"
  register: raftfs_unit_file

- name: Enable {{ raftfs_unit }}
  ansible.builtin.systemd_service:
    name: "{{ raftfs_unit }}.service"
    enabled: true
    daemon_reload: "{{ raftfs_unit_file is changed }}"
  when: not (ansible_check_mode and raftfs_unit_file is changed)
