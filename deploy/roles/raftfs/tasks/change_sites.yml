---
- name: Look at both sites
  ansible.builtin.import_tasks: sites.yml

- name: Refuse sites that cannot change
  ansible.builtin.assert:
    that: raftfs_pair.here.status != {} and raftfs_pair.there.state != 'silent'
    fail_msg: "Nothing is changed. {{ raftfs_pair.says }}"
    quiet: true

- name: Refuse a name that neither site has
  ansible.builtin.assert:
    that: raftfs_change_to in [raftfs_pair.here.id, raftfs_pair.there.id]
    fail_msg: >-
      raftfs_change_to has to name the cluster that shall take writes, {{ raftfs_pair.here.id }} or {{ raftfs_pair.there.id }}.
      {{ raftfs_pair.says }}
    quiet: true

- name: Change
  vars:
    raftfs_new: "{{ 'here' if raftfs_change_to == raftfs_cluster_id else 'there' }}"
  block:
    - name: Refuse an old source that has not caught up
      ansible.builtin.assert:
        that: raftfs_pair.source == raftfs_new or raftfs_pair[raftfs_new].status != {}
        fail_msg: "{{ raftfs_change_to }} has to follow before it can be the source again"
        quiet: true

    - name: Say what would be done
      ansible.builtin.debug:
        msg: "{{ raftfs_change_to }} would take writes, and the other site follow it"
      changed_when: true
      when: ansible_check_mode and raftfs_pair.source != raftfs_new

    - name: Change sites
      ansible.builtin.include_tasks: change.yml
      when: not ansible_check_mode

  rescue:
    - name: See where it has ended
      ansible.builtin.import_tasks: sites.yml

    - name: Say which site takes writes
      ansible.builtin.fail:
        msg: "The change has failed; the reason stands above. {{ raftfs_pair.says }}"

- name: Say how the sites stand
  ansible.builtin.debug:
    msg: "{{ [raftfs_pair.says] + (['Neither took writes for at most ' ~ raftfs_promotions | raftfs_seconds ~ ' s.']
      if raftfs_promotions is defined else []) }}"
