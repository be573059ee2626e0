---
# Mounts the store. An existing mount stays unless its release, options, name or rights have to change: it reads renewed
# certificates by itself, and gets the addresses of new members when it is mounted the next time.
- name: Inspect the mount process
  ansible.builtin.shell:
    cmd: tr '\0' '\n' < /proc/$(systemctl show --property=MainPID --value raftfs-mount.service)/cmdline
  register: raftfs_mounted
  changed_when: false
  failed_when: false
  check_mode: false

- name: List the tokens
  ansible.builtin.command:
    argv: ["{{ raftfs_command }}", token, list, --json]
  environment: "{{ raftfs_environment }}"
  delegate_to: "{{ raftfs_live_host }}"
  register: raftfs_known
  changed_when: false
  failed_when: raftfs_known.rc != 0 and not ansible_check_mode
  check_mode: false
  run_once: true
  when: not raftfs_insecure | bool
  vars:
    raftfs_tls_mine: node

- name: Check whether the mount was started with a certificate that has been revoked
  ansible.builtin.command:
    argv: [cmp, "{{ raftfs_tls_on_machine }}/mount.subject", "{{ raftfs_etc }}/mount.applied"]
  register: raftfs_mount_renamed
  changed_when: false
  failed_when: false
  check_mode: false
  when: raftfs_mount_name != 'mount-' ~ inventory_hostname

- name: Check for a pending restart of raftfs-mount
  ansible.builtin.set_fact:
    raftfs_has_to_mount: "{{ raftfs_is_outdated }}"
  changed_when: ansible_check_mode and raftfs_is_outdated | bool
  vars:
    raftfs_is_outdated: "{{ not raftfs_mounted.stdout_lines | raftfs_mount_serves(raftfs_mount_words, raftfs_release_dir)
      or raftfs_mount_renamed.rc | default(0) != 0
      or raftfs_known.rc | default(1) == 0 and raftfs_mount_grants_now != [raftfs_mount_grant] }}"

- name: Remount the filesystem
  when: raftfs_has_to_mount | bool and not ansible_check_mode
  vars:
    raftfs_mounted_at: "{{ raftfs_mounted.stdout_lines | last | quote }}"
  block:
    - name: Unmount the filesystem unless it is busy
      ansible.builtin.shell:
        cmd: "umount {{ raftfs_mounted_at }}; ! mountpoint --quiet {{ raftfs_mounted_at }}"
      register: raftfs_unmounted
      changed_when: true
      failed_when: false
      when: raftfs_mounted.stdout_lines | length > 0

    - name: Fail if the mount is busy
      ansible.builtin.assert:
        that: raftfs_unmounted.rc == 0
        fail_msg: >-
          On {{ inventory_hostname }}, {{ raftfs_mounted_at }} must be remounted but is in use, so it was left
          unchanged. List the processes with `fuser --mount --verbose {{ raftfs_mounted_at }}`, stop them, and run this
          playbook again.
        quiet: true
      when: raftfs_unmounted is not skipped

    - name: Report files that could not be saved
      ansible.builtin.debug:
        msg: "{{ raftfs_unmounted.stderr_lines }}"
      when: raftfs_unmounted.stderr | default('') != ''

    - name: Update the permissions of the mount and create its directory in the cluster
      ansible.builtin.shell:
        cmd: |
          set -eu
          {% if not raftfs_insecure | bool and raftfs_mount_grants_now != [raftfs_mount_grant] %}
          # The rights of a token never change, so other rights need another token. A revoked name must fail here.
          {{ raftfs_command }} token revoke {{ raftfs_mount_name | quote }}
          {{ raftfs_command }} token create {{ raftfs_mount_name | quote }} --certificate \
            {{ (raftfs_mount_grant.role ~ ':' ~ raftfs_mount_grant.prefix) | quote }}
          {% endif %}
          {{ raftfs_command }} mkdir --parents {{ raftfs_mount_path | quote }}
      environment: "{{ raftfs_environment }}"
      delegate_to: "{{ raftfs_live_host }}"
      changed_when: true
      vars:
        raftfs_tls_mine: node

    - name: Check for a stale mount
      ansible.builtin.command:
        argv: [findmnt, --mountpoint, "{{ raftfs_mount_dir }}"]
      register: raftfs_left
      changed_when: false
      failed_when: false

    - name: Create the mount point
      ansible.builtin.file:
        path: "{{ raftfs_mount_dir }}"
        state: directory
        owner: root
        group: root
        mode: "0755"
      when: raftfs_left.rc != 0

    # Not all file systems support this attribute, so errors are ignored.
    - name: Protect the mount point against writes while it is unmounted
      ansible.builtin.command:
        argv: [chattr, +i, "{{ raftfs_mount_dir }}"]
      changed_when: false
      failed_when: false
      when: raftfs_left.rc != 0

    - name: Activate the release
      ansible.builtin.import_tasks: switch.yml

    - name: Mount the filesystem
      ansible.builtin.systemd_service:
        name: raftfs-mount.service
        state: restarted
        daemon_reload: true

    - name: Record the name that the mount started with
      ansible.builtin.copy:
        content: "{{ raftfs_mount_name }}\n"
        dest: "{{ raftfs_etc }}/mount.applied"
        owner: root
        group: root
        mode: "0644"
      when: raftfs_mount_renamed is not skipped
