---
# Creates a release at its final place, as a virtual environment contains its own path. The file wheel.sha256 is written
# last: a release without it is incomplete, and is created again.
- name: Install the release
  when: not raftfs_seen.is_made
  block:
    - name: Clean up after an interrupted installation
      ansible.builtin.file:
        path: "{{ raftfs_release_dir }}"
        state: absent

    - name: Create the release directory
      ansible.builtin.file:
        path: "{{ raftfs_release_dir }}/wheels"
        state: directory
        owner: root
        group: root
        mode: "0755"

    - name: Install the wheels into the release directory
      ansible.builtin.include_tasks: fill.yml
      when: not ansible_check_mode

    - name: List the releases
      ansible.builtin.find:
        paths: "{{ raftfs_root }}/releases"
        file_type: directory
      register: raftfs_releases

    - name: Remove the oldest releases
      ansible.builtin.file:
        path: "{{ item }}"
        state: absent
      loop: "{{ (raftfs_releases.files | sort(attribute='mtime', reverse=true) | map(attribute='path'))[raftfs_releases_kept | int :]
        | difference([raftfs_release_dir, raftfs_seen.release]) }}"
