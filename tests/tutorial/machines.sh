# Debian machines with systemd and the package, in containers on a network of their own. Needs root.
# `ssh` and `curl` on the PATH then lead there.
# shellcheck shell=bash

source tests/systemd/machine.sh
source tests/packages/common.sh

# The first one has the bridge between them. Their addresses are 10.9.0.1 and up.
names=(web-1 web-2 web-3)
boot_options=(--system-call-filter=pidfd_getfd)

# machine_prepare ROOT NAME: a script may replace it, to change a machine before its first boot.
machine_prepare() { :; }

# machines_start FOLDER BINARIES [DEBIAN PACKAGE]...
machines_start() {
    local top=$1 first=$1/${names[0]} index name program package
    mkdir "$top/bin"
    for program in swell swell-sim; do strip -o "$top/bin/$program" "$2/$program"; done
    package=$(deploy/build-packages --quick --format deb "$top/bin" "$top")
    machine_create "$first" trixie
    cp /etc/hosts /etc/resolv.conf "$first/root/etc/"
    # Nothing may start while it shares this machine's network.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$first/root/usr/sbin/policy-rc.d"
    quietly chroot "$first/root" apt-get update
    quietly chroot "$first/root" apt-get install --yes --no-install-recommends sudo "${@:3}"
    rm -f "$first/root/usr/sbin/policy-rc.d" "$first"/root/var/lib/apt/lists/*_* "$first/root/etc/resolv.conf"
    cp "$package" "$first/root/groundswell.deb"
    echo '127.0.0.1 localhost' >"$first/root/etc/hosts"
    for index in "${!names[@]}"; do echo "10.9.0.$((index + 1)) ${names[index]}"; done >>"$first/root/etc/hosts"
    : >"$first/root/etc/machine-id"
    for name in "${names[@]:1}"; do
        # Packages replace their files, and never write into them.
        mkdir -p "$top/$name/root"
        cp -al "$first/root/usr" "$top/$name/root/"
        find "$first/root" -mindepth 1 -maxdepth 1 ! -name usr -exec cp -a --reflink=auto -t "$top/$name/root" {} +
    done
    for name in "${names[@]}"; do
        echo "$name" >"$top/$name/root/etc/hostname"
        machine_prepare "$top/$name/root" "$name"
        machines_boot "$top" "$name" || return
        quietly machine_run "$top/$name" dpkg --install /groundswell.deb
    done
    cat >"$top/bin/ssh" <<END
#!/usr/bin/env bash
source "$PWD/tests/systemd/machine.sh"
until [[ " ${names[*]} " == *" \$1 "* ]]; do shift || exit 255; done
machine_run "$top/\$1" sh -c "\${*:2}"
END
    # It finds the files of the working folder, if the first machine shares that.
    cat >"$top/bin/curl" <<END
#!/bin/sh
exec nsenter --target $(_machine_init "$first") --net --mount \\
    /bin/sh -c 'cd "\$0" 2>/dev/null; exec /usr/bin/curl --noproxy "*" "\$@"' "\$PWD" "\$@"
END
    chmod +x "$top/bin/ssh" "$top/bin/curl"
    PATH=$top/bin:$PATH
}

# machines_boot FOLDER NAME: also after machine_stop, unless it is the first.
machines_boot() {
    local first=$1/${names[0]} address
    address=$(awk -v name="$2" '$2 == name { print $1 }' "$first/root/etc/hosts")
    machine_start "$1/$2" "${boot_options[@]}" --hostname "$2" || return
    if [ "$2" = "${names[0]}" ]; then
        machine_run "$first" ip link add eth0 type bridge
    else
        machine_run "$first" ip link delete "$2" 2>/dev/null || true
        ip link add eth0 netns "$(_machine_init "$1/$2")" type veth peer "$2" netns "$(_machine_init "$first")"
        machine_run "$first" ip link set "$2" master eth0 up
    fi
    machine_run "$1/$2" sh -c "ip address add $address/24 dev eth0 && ip link set eth0 up"
}

# machines_remove FOLDER
machines_remove() {
    local name
    jobs -pr | xargs --no-run-if-empty kill 2>/dev/null || true
    for name in "${names[@]}"; do machine_remove "$1/$name"; done
    rm -rf --one-file-system "${1:?}"
}
