# Makes the machines of an inventory a cluster: ansible-playbook -i n1,n2,n3 playbook.yaml
- hosts: all
  become: true
  tasks:
    - name: Copy the package
      ansible.builtin.copy:
        src: flotilla_1.2.0_amd64.deb
        dest: /root/flotilla.deb
    - name: Install the package
      ansible.builtin.apt:
        deb: /root/flotilla.deb
    - name: Create the cluster on the first machine
      ansible.builtin.command:
        cmd: fleetctl cluster init
        creates: /var/lib/fleet/identity
      run_once: true
    - name: Get the command with which machines join
      ansible.builtin.command: fleetctl cluster token
      run_once: true
      changed_when: false
      register: join
    - name: Join the cluster
      ansible.builtin.command:
        cmd: "{{ join.stdout }}"
        creates: /var/lib/fleet/identity
