# Machines with a real container engine each, and an operator's `desk` with Docker, Compose and a registry that wants a
# password. `swell` and `docker` on the PATH then run at the desk. No machine can reach the registry. Needs root.
#
# web-2 has containerd's image store, a machine named pod-… has podman, and the others have Docker's classic store.
# shellcheck shell=bash

source tests/tutorial/machines.sh

export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
registry=localhost:5000
more_packages=()

machine_prepare() {
    mkdir -p "$1/etc/docker" "$1/etc/containers"
    echo 'nameserver 127.0.0.1' >"$1/etc/resolv.conf"
    [ "$2" = desk ] || ln -sf /dev/null "$1/etc/systemd/system/docker-registry.service"
    [[ $2 == pod-* ]] || rm "$1/usr/bin/podman"
    ln -sf /dev/null "$1/etc/systemd/system/firewalld.service"
    case $2 in
    desk)
        chroot "$1" htpasswd -Bbc /etc/docker/registry/passwords operator right 2>/dev/null
        cat >"$1/etc/docker/registry/config.yml" <<'END'
version: 0.1
log: { level: warn, accesslog: { disabled: true } }
storage: { filesystem: { rootdirectory: /var/lib/docker-registry } }
http: { addr: "127.0.0.1:5000" }
auth: { htpasswd: { realm: desk, path: /etc/docker/registry/passwords } }
END
        ;;
    web-2) echo '{ "features": { "containerd-snapshotter": true } }' >"$1/etc/docker/daemon.json" ;;
    pod-*)
        rm "$1/usr/bin/docker"
        ln -sf /dev/null "$1/etc/systemd/system/docker.service"
        ln -sf /dev/null "$1/etc/systemd/system/containerd.service"
        # A container within a container may have no controller for that.
        printf '[containers]\npids_limit = 0\n' >"$1/etc/containers/containers.conf"
        ;;
    esac
}

# engines_start FOLDER BINARIES MACHINE...: ends in FOLDER/work, which the desk shares.
engines_start() {
    local top=$1 desk
    names=(desk "${@:3}")
    mkdir -p "$top/work"
    boot_options=(--capability=all '--system-call-filter=add_key keyctl bpf pidfd_getfd' "--bind=$top/work")
    machines_start "$top" "$2" docker.io docker-cli docker-compose docker-buildx containerd docker-registry apache2-utils \
        podman netavark aardvark-dns iptables nftables ca-certificates busybox-static "${more_packages[@]}" || return
    # Docker forbids forwarding, which may count for the bridge too.
    machine_run "$top/desk" iptables --policy FORWARD ACCEPT
    desk=$(_machine_init "$top/desk")
    mv "$top/bin/swell" "$top/bin/swell.real"
    cat >"$top/bin/swell" <<END
#!/bin/sh
XDG_CACHE_HOME=\${SWELL_TEST_CACHE:-$top/work/.cache} exec nsenter --target $desk --net $top/bin/swell.real "\$@"
END
    cat >"$top/bin/docker" <<END
#!/bin/sh
exec nsenter --target $desk --all /usr/bin/env --chdir "\$PWD" PATH=/usr/sbin:/usr/bin docker "\$@"
END
    chmod +x "$top/bin/swell" "$top/bin/docker"
    export DOCKER_CONFIG=$top/work/.docker
    cd "$top/work" || return
}

# join_all [OPTION OF swell join]...: founds ./fleet. web-1 gets the label class=db, and `puller` stays out.
join_all() {
    local token name
    token=$(swell fleet init --name shop --peer web-1 --json </dev/null | json 'it["token"]')
    quietly ssh web-1 swell join "$token" --labels class=db "$@"
    for name in "${names[@]:2}"; do [ "$name" = puller ] || quietly ssh "$name" swell join "$token" "$@"; done
    quietly swell fleet admit --all --agent ssh://web-1
}

log_in() { quietly docker login "$registry" --username operator --password right; }

reboot() { machine_stop "$top/$1" && machines_boot "$top" "$1"; }

# load_start CLIENTS URL...: each sends one request after the other, and never retries.
load_start() {
    nsenter --target "$(_machine_init "$top/desk")" --net --mount /usr/bin/python3 - "$@" <"$tests/load.py" >"$top/load.txt" &
    load=$!
}

# Fails if a request has.
load_stop() {
    kill "$load"
    wait "$load" || fail "under load: $(<"$top/load.txt")"
    cat "$top/load.txt"
}

tests=$PWD/tests/containers
