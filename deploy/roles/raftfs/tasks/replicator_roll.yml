---
# Restarts a replicator if necessary. The play has `serial: 1`, so that another one goes on.
- name: Check whether the service needs a restart
  ansible.builtin.import_tasks: wanted.yml

- name: Restart the service if needed
  when: raftfs_wanted.has_to_start | bool and not ansible_check_mode
  block:
    - name: Activate the release
      ansible.builtin.import_tasks: switch.yml

    - name: Restart the replicator
      ansible.builtin.systemd_service:
        name: raftfs-replicator.service
        state: restarted
        daemon_reload: true

    - name: Wait until replication has been initialized
      ansible.builtin.command:
        argv: "{{ [raftfs_command, 'replicate', 'status'] + raftfs_sites.here | raftfs_site_words('to', raftfs_tls_on_machine) }}"
      register: raftfs_begun
      until: raftfs_begun.rc == 0
      retries: 20
      delay: 1
      changed_when: false
      ignore_errors: true

    - name: Check replication
      ansible.builtin.import_tasks: sites.yml

    - name: Get the state and log of the replicator
      ansible.builtin.shell:  # noqa: command-instead-of-module
        cmd: >-
          systemctl show --property=NRestarts --property=SubState raftfs-replicator;
          journalctl --quiet --no-pager --output=cat --lines=3 --identifier=raftfs-replicator
      register: raftfs_replicator_said
      changed_when: false

    # While neither site follows the other, a replicator has nothing to do, and ends again and again.
    - name: Check that the replicator is running
      ansible.builtin.assert:
        that:
          - raftfs_begun.rc == 0
          - raftfs_pair.target == '' or raftfs_replicator_said.stdout_lines[:2] | sort == ['NRestarts=0', 'SubState=running']
        fail_msg: "The replicator on {{ inventory_hostname }} is failing: {{ raftfs_replicator_said.stdout_lines[2:] | join('\n') }}"
        quiet: true

    - name: Show the replication state
      ansible.builtin.debug:
        msg: "{{ raftfs_pair.says }}"

    - name: Record the configuration that the service started with
      ansible.builtin.import_tasks: applied.yml
