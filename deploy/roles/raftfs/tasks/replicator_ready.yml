---
- name: Validate the types of the replicator variables
  ansible.builtin.validate_argument_spec:
    argument_spec: "{{ (lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') | from_yaml).argument_specs.replicator.options }}"

- name: Check that list variables are lists
  ansible.builtin.assert:
    that: "[raftfs_other_urls, raftfs_follow_paths, raftfs_follow_options] | select('string') | list == []"
    fail_msg: >-
      raftfs_other_urls, raftfs_follow_paths and raftfs_follow_options must be lists, for example [/team, /shared].
    quiet: true

- name: Validate the replicator settings
  ansible.builtin.assert:
    that: raftfs_problems | length == 0
    fail_msg: "{{ raftfs_problems | join('\n') }}"
    quiet: true
  vars:
    raftfs_problems: "{{ raftfs_other_urls
      | raftfs_replicator_problems(raftfs_urls, raftfs_other_files, raftfs_follow_paths, raftfs_follow_options) }}"

- name: Validate the replicator options with the selected release
  ansible.builtin.import_tasks: check.yml
  vars:
    raftfs_asked_words: "{{ ['replicate', 'run', '--help'] + raftfs_follow_options }}"
  when: raftfs_follow_options | length > 0

- name: Query the other site
  ansible.builtin.import_tasks: other.yml
  vars:
    raftfs_other_questions: [[cluster, status], [token, whoami]]

# Both pass if the other site does not answer: it may be lost, and this one has to be maintained all the more.
- name: Check that the sites have different cluster IDs
  ansible.builtin.assert:
    that: raftfs_other_said.results[0].rc != 0 or (raftfs_other_said.results[0].stdout | from_json).cluster_id != raftfs_cluster_id
    fail_msg: "The other site is also named {{ raftfs_cluster_id }}. Each site needs a unique raftfs_cluster_id."
    quiet: true
  run_once: true

- name: Require an admin token for the other site
  ansible.builtin.assert:
    that: "raftfs_known_as.rc not in [0, 2, 7]
      or raftfs_known_as.rc == 0 and {'role': 'admin', 'prefix': '/'} in (raftfs_known_as.stdout | from_json).grants"
    fail_msg: "raftfs_other_token needs admin:/ at the other site: {{ raftfs_known_as.stdout }}{{ raftfs_known_as.stderr }}"
    quiet: true
  run_once: true
  vars:
    raftfs_known_as: "{{ raftfs_other_said.results[1] }}"
