# Installs or upgrades the package, and joins a fleet. Its variables: docs/installing.md.
#   SWELL_TOKEN=... ansible-playbook -i INVENTORY ansible.yaml -e swell_package=$PWD/groundswell.deb
- name: Join a Groundswell fleet
  hosts: all
  become: true
  vars:
    token: "{{ swell_token | default(lookup('ansible.builtin.env', 'SWELL_TOKEN')) }}"
    package: /var/cache/groundswell{{ swell_package | splitext | last }}
    options:
      --labels: "{{ (swell_labels | default({})).items() | map('join', '=') | join(',') }}"
      --component: "{{ swell_components | default([]) | join(',') }}"
  tasks:
    - name: Check the variables
      ansible.builtin.assert:
        that:
          - token | length > 0
          - swell_package | default('') is search('[.](deb|rpm)$')
        fail_msg: Set SWELL_TOKEN to a token from `swell fleet token`, and swell_package to the path of a deb or rpm.
        quiet: true

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ swell_package }}"
        dest: "{{ package }}"
        mode: "0644"

    - name: Refresh the package lists, to find nftables
      ansible.builtin.command:
        cmd: apt-get update
        creates: /usr/sbin/nft
      when: package.endswith('.deb')

    - name: Install the deb
      ansible.builtin.apt:
        deb: "{{ package }}"
      when: package.endswith('.deb') and not ansible_check_mode

    - name: Install the rpm
      ansible.builtin.dnf:
        name: "{{ package }}"
        # deploy/build-packages does not sign it.
        disable_gpg_check: true
      when: package.endswith('.rpm') and not ansible_check_mode

    # With no_log on the command itself, its errors would be hidden too.
    - name: Hand over the token
      ansible.builtin.copy:
        content: "{{ token }}"
        dest: /run/groundswell-token
        mode: "0600"
      no_log: true
      changed_when: false

    - name: Use the token
      block:
        - name: Join
          ansible.builtin.command:
            argv: >-
              {{ ['swell', 'join', '--json', '--token-file=/run/groundswell-token']
                 + options.items() | selectattr(1) | map('join', '=') | list
                 + ['--peer='] | product(swell_peers | default([])) | map('join') | list }}
          register: joined
          changed_when: joined.rc == 0 and (joined.stdout | from_json).changed
          when: not ansible_check_mode
      always:
        - name: Remove the token's file
          ansible.builtin.file:
            path: /run/groundswell-token
            state: absent
          changed_when: false
