# Machines with a real container engine each, and an operator's `desk` with Docker, Compose and a registry that wants a
# password. `swell` and `docker` on the PATH then run at the desk. No machine can reach the registry. Needs root.
#
# web-2 has containerd's image store, a machine named pod-… has podman, and the others have Docker's classic store.

allow_engines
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

# engines_start MACHINE...: ends in $top/work, which all of them share.
engines_start() {
    names=(desk "$@")
    machines_make_folder
    boot_options+=("--bind=$top/work")
    machines_start docker.io docker-cli docker-compose docker-buildx containerd docker-registry apache2-utils \
        podman netavark aardvark-dns iptables nftables ca-certificates busybox-static "${more_packages[@]}" || return
    # Docker forbids forwarding, which may count for the bridge too.
    machine_run "$top/desk" iptables --policy FORWARD ACCEPT
    rm "$top/bin/swell"
    install /dev/stdin "$top/bin/swell" <<END
#!/bin/sh
XDG_CACHE_HOME=\${SWELL_TEST_CACHE:-$top/work/.cache} exec nsenter --target $(first_init) --net $top/swell "\$@"
END
    install /dev/stdin "$top/bin/docker" <<END
#!/bin/sh
exec nsenter --target $(first_init) --all /usr/bin/env --chdir "\$PWD" PATH=/usr/sbin:/usr/bin docker "\$@"
END
    export DOCKER_CONFIG=$top/work/.docker
}

# engines_start_or_skip MACHINE...
engines_start_or_skip() {
    engines_start "$@" || skip "Debian does not boot here"
    docker version >/dev/null || skip "Docker does not run here"
}

# engines_resume restart|try-restart: boots the kept machines that are off, and restarts agents for a newer program.
engines_resume() {
    local name
    export DOCKER_CONFIG=$top/work/.docker
    for name in "${names[@]:1}"; do machine_lives "$top/$name" || reboot "$name"; done
    if has_newer_program; then machines_update systemctl "$1" groundswell; fi
}

# join_all [OPTION OF swell join]...: founds ./fleet. web-1 gets the label class=db, and `puller` stays out.
join_all() {
    local token name
    token=$(found_fleet --peer web-1)
    join_machine web-1 "$token" --labels class=db "$@"
    for name in "${names[@]:2}"; do [ "$name" = puller ] || join_machine "$name" "$token" "$@"; done
    admit_all web-1
}

log_in() { quietly docker login "$registry" --username operator --password right; }
