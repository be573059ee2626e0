---
# Runs after lost.yml: the nodes are stopped and surveyed, and the user has confirmed the recovery with the name of the
# cluster.
- name: Stop and disable the other survivors
  ansible.builtin.systemd_service:
    name: raftfs-node.service
    state: stopped
    enabled: false
  when: raftfs_me.id != raftfs_best

- name: Turn the selected survivor into a single-node cluster
  ansible.builtin.command:
    argv: "{{ raftfs_recover_words + ['--yes'] + raftfs_compared }}"
  register: raftfs_recovered
  changed_when: true
  when: raftfs_me.id == raftfs_best

- name: Start the node
  ansible.builtin.systemd_service:
    name: raftfs-node.service
    state: started
  when: raftfs_me.id == raftfs_best

- name: Wait for the node to become available
  ansible.builtin.import_tasks: settled.yml
  vars:
    raftfs_asked_url: "{{ raftfs_me.url }}"
  when: raftfs_me.id == raftfs_best

- name: Remove the inspection reports
  ansible.builtin.file:
    path: "{{ raftfs_etc }}/survivor-{{ item }}.json"
    state: absent
  changed_when: false
  loop: "{{ groups['raftfs_now_survivor'] }}"

- name: Show the next steps
  ansible.builtin.debug:
    msg: "{{ raftfs_recovered.stdout_lines[-3:-1] + raftfs_next }}"
  when: raftfs_me.id == raftfs_best
  vars:
    raftfs_next:
      - "1. Remove all hosts except {{ inventory_hostname }} from raftfs_nodes, and run site.yml to update the frontends.{{
        ' Leave out raftfs_witness: true until step 3.' if raftfs_witness | default(false) | bool else '' }}"
      - "2. Prepare hosts for the new members. To reuse another survivor and keep its chunks, which may be the only replicas, run on it:
        {{ (raftfs_as_user + ['cluster', 'recover', '--join', '--config', raftfs_etc ~ '/node.toml']) | join(' ') }}"
      - "3. Add the hosts to raftfs_nodes, and run add_node.yml."
