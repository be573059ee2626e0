---
# A node requests BBR for its connections to other members, but may not load the module itself. Loading it leaves the
# system's default algorithm as it is. A container cannot load modules, and some kernels lack this one; the node then logs that.
- name: Load the kernel module for BBR congestion control
  ansible.builtin.shell:  # noqa: risky-shell-pipe
    cmd: |
      PATH=$PATH:/usr/sbin:/sbin
      if systemd-detect-virt --quiet --container || ! plan=$(modprobe --use-blacklist --dry-run --verbose tcp_bbr); then
          echo unavailable
      else
          case $plan in *insmod*)
              {{ 'true' if ansible_check_mode else 'modprobe --use-blacklist tcp_bbr' }} && echo changed || echo unavailable
          esac
      fi
  register: raftfs_bbr
  changed_when: "'changed' in raftfs_bbr.stdout_lines"
  check_mode: false

- name: Load that module at boot
  when: "'unavailable' not in raftfs_bbr.stdout_lines"
  vars:
    raftfs_modules_dir: /etc/modules-load.d
  block:
    - name: Create the directory of modules to load
      ansible.builtin.file:
        path: "{{ raftfs_modules_dir }}"
        state: directory
        mode: "0755"

    - name: List the module
      ansible.builtin.copy:
        content: |
          # Managed by Ansible. raftfs uses BBR between its members.
          tcp_bbr
        dest: "{{ raftfs_modules_dir }}/raftfs.conf"
        mode: "0644"
