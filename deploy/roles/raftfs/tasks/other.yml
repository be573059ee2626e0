---
# Asks the other site from the controller, as the machines may not have a release yet. Sets raftfs_other_said: the results of
# raftfs_other_questions.
- name: Query the other site
  ansible.legacy.raftfs_local:
    wheel: "{{ raftfs_wheel }}"
    arguments: "{{ item + ['--json', '--timeout=5'] + {'urls': raftfs_other_urls, 'files': raftfs_other_files} | raftfs_site_words('endpoint') }}"
    files: "{{ raftfs_other_files.values() | list }}"
  loop: "{{ raftfs_other_questions }}"
  run_once: true
  register: raftfs_other_said
