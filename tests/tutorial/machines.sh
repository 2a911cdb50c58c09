# Three Debian machines with systemd and the package, in containers on a network of their own. Needs root.
# `ssh` and `curl` on the PATH then lead there.
# shellcheck shell=bash

source tests/systemd/machine.sh
source tests/packages/common.sh

names=(web-1 web-2 web-3)

# machines_start FOLDER BINARIES [DEBIAN PACKAGE]...
machines_start() {
    local top=$1 first=$1/web-1 number=0 name program package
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
    printf '127.0.0.1 localhost\n10.9.0.1 web-1\n10.9.0.2 web-2\n10.9.0.3 web-3\n' >"$first/root/etc/hosts"
    : >"$first/root/etc/machine-id"
    for name in "${names[@]:1}"; do cp -a --reflink=auto "$first" "$top/$name"; done
    for name in "${names[@]}"; do
        echo "$name" >"$top/$name/root/etc/hostname"
        machine_start "$top/$name" --system-call-filter=pidfd_getfd --hostname "$name" || return
        number=$((number + 1))
        if [ $number = 1 ]; then
            machine_run "$first" ip link add eth0 type bridge
        else
            ip link add eth0 netns "$(_machine_init "$top/$name")" type veth peer "$name" netns "$(_machine_init "$first")"
            machine_run "$first" ip link set "$name" master eth0 up
        fi
        machine_run "$top/$name" sh -c "ip address add 10.9.0.$number/24 dev eth0 && ip link set eth0 up"
        quietly machine_run "$top/$name" dpkg --install /groundswell.deb
    done
    cat >"$top/bin/ssh" <<END
#!/usr/bin/env bash
source "$PWD/tests/systemd/machine.sh"
until [[ \$1 == web-[123] ]]; do shift || exit 255; done
machine_run "$top/\$1" sh -c "\${*:2}"
END
    printf '#!/bin/sh\nexec nsenter --target %s --net --mount /usr/bin/curl --noproxy "*" "$@"\n' "$(_machine_init "$first")" >"$top/bin/curl"
    chmod +x "$top/bin/ssh" "$top/bin/curl"
    PATH=$top/bin:$PATH
}

# machines_remove FOLDER
machines_remove() {
    local name
    jobs -p | xargs --no-run-if-empty kill 2>/dev/null || true
    for name in "${names[@]}"; do machine_remove "$1/$name"; done
    rm -rf --one-file-system "${1:?}"
}
