---
# Runs a command of the release on the controller, as the machines may not have the release yet. raftfs_asked_words: the
# arguments of the command; raftfs_asked_text: its standard input.
- name: Validate the configuration with the selected release
  ansible.legacy.raftfs_local:
    wheel: "{{ raftfs_wheel }}"
    arguments: "{{ raftfs_asked_words }}"
    stdin: "{{ raftfs_asked_text | default('') }}"
  register: raftfs_settings_read

# If the controller lacks the libraries of raftfs, this check is skipped; the machines refuse wrong settings later.
- name: Require a valid configuration
  ansible.builtin.assert:
    that: raftfs_settings_read.rc == 0 or 'ModuleNotFoundError' in raftfs_settings_read.stderr
    fail_msg: "The configuration of {{ inventory_hostname }} is invalid: {{ raftfs_settings_read.stderr }}"
    quiet: true
