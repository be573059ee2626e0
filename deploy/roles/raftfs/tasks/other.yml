---
# Asks the other site from the controller, as the machines may not have a release yet. Sets raftfs_other_said: the results of
# raftfs_other_questions.
- name: Query the other site
  ansible.builtin.command:
    argv: "{{ [ansible_playbook_python, '-P', '-m', 'raftfs_cli'] + item + ['--json', '--timeout=5']
      + {'urls': raftfs_other_urls, 'files': raftfs_other_files} | raftfs_site_words('endpoint') }}"
  # What the administrator's shell has is for one of the sites, and must not stand in for a file that is not named.
  environment: {PYTHONPATH: "{{ raftfs_wheel }}", RAFTFS_TOKEN: "", RAFTFS_CA: "", RAFTFS_CERT: "", RAFTFS_KEY: ""}
  loop: "{{ raftfs_other_questions }}"
  delegate_to: localhost
  become: false
  run_once: true
  register: raftfs_other_said
  changed_when: false
  failed_when: false
  check_mode: false
