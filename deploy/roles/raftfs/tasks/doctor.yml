---
- name: Run raftfs doctor
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", doctor]
  environment: "{{ raftfs_environment }}"
  register: raftfs_doctor
  changed_when: false
  failed_when: false
  check_mode: false
  run_once: true

- name: Show the output of raftfs doctor
  ansible.builtin.debug:
    msg: "{{ raftfs_doctor.stdout_lines + raftfs_doctor.stderr_lines }}"
  run_once: true

- name: Record cluster problems
  ansible.builtin.set_fact:
    raftfs_wrong_in_cluster: "{{ [] if raftfs_doctor.rc == 0 or inventory_hostname != ansible_play_hosts[0] else
      ['raftfs doctor found problems (exit code ' ~ raftfs_doctor.rc ~ '):'] + raftfs_doctor.stdout_lines + raftfs_doctor.stderr_lines }}"
