---
# Checks that need only the inventory and no machine.
- name: Validate the variable types
  ansible.builtin.validate_argument_spec:
    argument_spec: "{{ (lookup('ansible.builtin.file', role_path ~ '/meta/argument_specs.yml') | from_yaml).argument_specs.main.options }}"

- name: Validate the inventory
  ansible.builtin.assert:
    that: raftfs_problems | length == 0
    fail_msg: "{{ raftfs_problems | join('\n') }}"
    quiet: true
  vars:
    raftfs_problems: "{{ raftfs_members | raftfs_witness_inventory_problems(hostvars, groups)
      + raftfs_members | raftfs_inventory_problems(raftfs_even_members | bool) }}"
  run_once: true

- name: Validate the cluster ID
  ansible.builtin.assert:
    that: raftfs_cluster_id is match('^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$')
    fail_msg: >-
      raftfs_cluster_id is {{ raftfs_cluster_id | to_json }}. Set it to a name that consists of letters, digits, '.',
      '_' and '-'.
    quiet: true
  run_once: true

- name: Validate the directories
  ansible.builtin.assert:
    that: raftfs_data_dir is match('/') and raftfs_backup_dir is match('/')
    fail_msg: >-
      raftfs_data_dir ({{ raftfs_data_dir }}) and raftfs_backup_dir ({{ raftfs_backup_dir }}) must be absolute paths on
      {{ inventory_hostname }}, not URLs or remote locations. To keep backups off site, set raftfs_backup_offsite
      (docs/operations/off-site-backup.md).
    quiet: true

- name: Validate the off-site step
  ansible.builtin.assert:
    that:
      - raftfs_backup_offsite is mapping
      - raftfs_backup_offsite | list | difference(['script', 'environment']) | length == 0
      - raftfs_backup_offsite.script | default('') | trim | length > 0
      - raftfs_backup_offsite.environment | default({}) is mapping
      - raftfs_backup_offsite.environment | default({}) | reject('match', '[A-Za-z_][A-Za-z0-9_]*$') | list | length == 0
    fail_msg: >-
      raftfs_backup_offsite must have a `script`, and may have an `environment` that maps names of variables to values
      (docs/operations/off-site-backup.md).
    quiet: true
  when: raftfs_backup_offsite != {} and inventory_hostname in groups['raftfs_backups'] | default([])

- name: Validate the root token
  ansible.builtin.assert:
    that: raftfs_root_token is match('^(raftfs_[A-Za-z0-9_-]{43})?$')
    fail_msg: "raftfs_root_token is not a valid raftfs token. Generate one with `raftfs token generate FILE`."
    quiet: true
  run_once: true
  no_log: true

- name: Validate the numbers of workers
  ansible.builtin.assert:
    that: raftfs_worker_counts | difference(range(65) | map('string') | list) | length == 0
    fail_msg: >-
      raftfs_frontend_workers, raftfs_s3_workers and raftfs_webdav_workers must be numbers from 0 to 64, but are
      {{ raftfs_worker_counts | join(', ') }}.
    quiet: true
  vars:
    raftfs_worker_counts: "{{ [raftfs_frontend_workers | default(0), raftfs_s3_workers, raftfs_webdav_workers] | map('string') | list }}"

- name: Validate the identity providers
  ansible.builtin.assert:
    that: raftfs_problems | length == 0
    fail_msg: "{{ raftfs_problems | join('\n') }}"
    quiet: true
  vars:
    raftfs_problems: "{{ raftfs_providers | raftfs_provider_problems(raftfs_provider_secrets, raftfs_insecure | bool) }}"
  run_once: true

- name: Require the wheel
  ansible.builtin.assert:
    that:
      - raftfs_wheel_sha256 != ''
      - (raftfs_wheel | basename) is match('^raftfs-[^-]+-.*[.]whl$')
    fail_msg: >-
      raftfs_wheel is {{ raftfs_wheel | to_json }}. It must be the absolute path of raftfs-VERSION-py3-none-any.whl on the
      controller.
    quiet: true
  run_once: true

- name: Require a Python for the host
  ansible.builtin.assert:
    that: raftfs_python != '' or raftfs_python_archive is file
    fail_msg: >-
      {{ raftfs_python_archive }} is missing. Run `make wheels`, which builds the hosts' Python beside the wheel, or set
      raftfs_python to a Python that {{ inventory_hostname }} already has.
    quiet: true

- name: Check that the wheelhouse exists
  ansible.builtin.assert:
    that: raftfs_wheelhouse == '' or raftfs_wheelhouse is directory
    fail_msg: "raftfs_wheelhouse is {{ raftfs_wheelhouse | to_json }}. It must be a directory on the controller."
    quiet: true
  run_once: true
