---
# Restarts a server without data (a frontend, or an endpoint for another protocol) if necessary. The play has `serial: 1`, so
# that the other servers stay available. raftfs_service: as in wanted.yml; raftfs_service_port: the port of the server;
# raftfs_service_ready: the path of its readiness check.
- name: Check whether the service needs a restart
  ansible.builtin.import_tasks: wanted.yml

- name: Restart the service if needed
  when: raftfs_wanted.has_to_start | bool and not ansible_check_mode
  block:
    - name: Activate the release
      ansible.builtin.import_tasks: switch.yml

    - name: Restart the service
      ansible.builtin.systemd_service:
        name: raftfs-{{ raftfs_service }}.service
        state: restarted
        daemon_reload: true

    - name: Wait until the service can reach the leader
      ansible.builtin.uri:
        url: "{{ raftfs_scheme }}://{{ raftfs_polled | raftfs_join_address(raftfs_service_port) }}\
          {{ raftfs_service_ready | default('/readyz?verbose') }}"
        ca_path: "{{ omit if raftfs_insecure | bool else raftfs_tls_on_machine ~ '/ca.crt' }}"
        client_cert: "{{ raftfs_own ~ '.crt' if raftfs_require_client_cert | bool and not raftfs_insecure | bool else omit }}"
        client_key: "{{ raftfs_own ~ '.key' if raftfs_require_client_cert | bool and not raftfs_insecure | bool else omit }}"
        # A certificate from the site's own CA need not name a private address. The request contains no secret.
        validate_certs: "{{ raftfs_polled == raftfs_local_address }}"
        use_proxy: false
      vars:
        raftfs_listening: "{{ raftfs_listen_by_service[raftfs_service] }}"
        raftfs_polled: "{{ raftfs_listening if raftfs_listening in raftfs_service_addresses else raftfs_local_address }}"
        raftfs_own: "{{ raftfs_tls_on_machine }}/{{ raftfs_service }}"
      register: raftfs_readiness
      until: raftfs_readiness.status | default(0) == 200
      retries: "{{ raftfs_settle_s_max }}"
      delay: 1

    - name: Record the configuration that the service started with
      ansible.builtin.import_tasks: applied.yml
