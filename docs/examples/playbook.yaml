# Makes the machines of an inventory a cluster: ansible-playbook -i n1,n2,n3 playbook.yaml
# Run it again to add or reinstall machines, with or without --limit. The inventory must always have all
# machines: the cluster is created only if none of them is a member.
- hosts: all
  become: true
  vars:
    first: "{{ ansible_play_hosts[0] }}"
    found: "{{ hostvars[first].identities.results | selectattr('stat', 'defined') | list }}"
    members: "{{ found | selectattr('stat.exists') | map(attribute='item') | list }}"
    newcomers: "{{ ansible_play_hosts | difference(members) }}"
  tasks:
    - name: Copy the package
      ansible.builtin.copy:
        src: flotilla_2.0.0_amd64.deb
        dest: /root/flotilla.deb
    - name: Update the lists of packages
      ansible.builtin.apt:
        update_cache: true
      changed_when: false
    # The module apt would leave out the recommended packages, which volumes and the network need.
    - name: Install the package
      ansible.builtin.command: >-
        apt-get install --yes --install-recommends -o DPkg::Lock::Timeout=600 /root/flotilla.deb
      environment: {DEBIAN_FRONTEND: noninteractive, LC_ALL: C}
      # an upgrade restarts fleetd, and most machines must stay online meanwhile
      throttle: 1
      register: installation
      changed_when: "'Setting up' in installation.stdout"
    - name: Look for members, also among the machines that --limit leaves out
      ansible.builtin.stat:
        path: /var/lib/fleet/identity
      delegate_to: "{{ item }}"
      loop: "{{ groups['all'] }}"
      # with run_once, a machine that does not answer would end the play
      when: inventory_hostname == first
      ignore_unreachable: true
      register: identities
    - name: Make sure that there is no cluster yet
      ansible.builtin.assert:
        that: found | length == groups['all'] | length
        fail_msg: Some machines do not answer. They may be members of a cluster already.
      when: members | length == 0
      run_once: true
    - name: Create the cluster on the first machine
      ansible.builtin.command: fleetctl cluster init
      when: members | length == 0
      run_once: true
    - name: Get the command with which machines join
      ansible.builtin.command: fleetctl cluster token
      delegate_to: "{{ (members + [inventory_hostname]) | first }}"
      when: newcomers | length > 0
      run_once: true
      changed_when: false
      register: join
    - name: Join the cluster
      ansible.builtin.command:
        cmd: "{{ join.stdout }}"
        creates: /var/lib/fleet/identity
      when: inventory_hostname in newcomers
