---
# All wheels are copied in one archive, as each single file would take several round trips to the machine.
- name: Create a temporary location for the archive on the controller
  ansible.builtin.tempfile:
    suffix: .tar
  delegate_to: localhost
  become: false
  run_once: true
  changed_when: false
  register: raftfs_archive

- name: Archive the wheels
  ansible.builtin.command:
    argv: "{{ ['tar', '--create', '--file', raftfs_archive.path, '--directory', raftfs_wheel | dirname, raftfs_wheel | basename]
      + (['--directory', raftfs_wheelhouse, '.'] if raftfs_wheelhouse else []) }}"
  delegate_to: localhost
  become: false
  run_once: true
  changed_when: false

- name: Copy the wheels to the host
  ansible.builtin.unarchive:
    src: "{{ raftfs_archive.path }}"
    dest: "{{ raftfs_release_dir }}/wheels"
    owner: root
    group: root

- name: Remove the archive from the controller
  ansible.builtin.file:
    path: "{{ raftfs_archive.path }}"
    state: absent
  delegate_to: localhost
  become: false
  run_once: true
  changed_when: false

- name: Create the virtual environment and check that raftfs runs
  ansible.builtin.shell:
    cmd: |
      set -eu
      umask 022  # the service's user has to read it, whatever root's own is
      {{ raftfs_python | quote }} -m venv .
      bin/pip install --no-input --quiet --disable-pip-version-check --no-cache-dir --find-links wheels \
        {{ '--no-index' if raftfs_wheelhouse else '' }} wheels/{{ raftfs_wheel | basename | quote }}
      bin/raftfs --version
      rm -r wheels
      echo {{ raftfs_wheel_file.stat.checksum }} > wheel.sha256.new
      sync -f .
      mv wheel.sha256.new wheel.sha256
    chdir: "{{ raftfs_release_dir }}"
    creates: "{{ raftfs_release_dir }}/wheel.sha256"
