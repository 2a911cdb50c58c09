# A Debian machine with systemd, in a container without network. Needs root.
# A machine is a folder. To reboot it, call machine_stop and machine_start.

machine_packages=systemd,systemd-sysv,dbus,iproute2,procps,curl,python3,nftables
machine_cache="${XDG_CACHE_HOME:-$HOME/.cache}/groundswell-systemd/$(cksum <<<"$machine_packages" | cut -d' ' -f1)"
# An agent needs this call to take over sockets, and systemd-nspawn leaves it out by default.
boot_options=(--system-call-filter=pidfd_getfd)

# Changes $boot_options so that Docker and podman can run on a machine.
allow_engines() {
    export SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1
    boot_options=(--capability=all '--system-call-filter=add_key keyctl bpf pidfd_getfd')
}

# Skips the script unless containers can boot here.
machine_need() {
    if [ "$(id -u)" != 0 ]; then
        skip "containers need root"
    elif ! command -v debootstrap >/dev/null || ! command -v systemd-nspawn >/dev/null; then
        skip "the packages debootstrap and systemd-container are needed"
    elif ! unshare --mount --pid --net --fork true 2>/dev/null; then
        skip "this machine does not allow namespaces"
    elif [ -z "$(_machine_cgroups)" ]; then
        skip "this machine's control groups are read-only"
    fi
}

# Prints the oldest Debian that runs programs which were linked with this machine's glibc.
machine_oldest_suite() {
    if printf '%s\n' "$(getconf GNU_LIBC_VERSION)" 'glibc 2.36' | sort --version-sort --check=quiet; then
        echo bookworm
    else
        echo trixie
    fi
}

# machine_download SUITE: only the first call needs the network.
machine_download() {
    mkdir -p "$machine_cache"
    (flock 9 && _machine_bootstrap "$1") 9>"$machine_cache/$1.lock"
}

# machine_create FOLDER SUITE
machine_create() {
    machine_download "$2" || return
    mkdir -p "$1"
    cp -a --reflink=auto "$machine_cache/$2" "$1/root"
}

# connect_apt ROOT: lets apt reach this host's mirror, in a system that has not booted yet.
connect_apt() {
    cp /etc/hosts /etc/resolv.conf "$1/etc/"
    # Nothing may start while it shares this host's network.
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$1/usr/sbin/policy-rc.d"
    quietly chroot "$1" apt-get update
}

# add_packages ROOT [DEBIAN PACKAGE]...: installs them into such a system.
add_packages() {
    if [ $# -gt 1 ]; then
        connect_apt "$1"
        quietly chroot "$1" apt-get install --yes --no-install-recommends "${@:2}"
        rm "$1/usr/sbin/policy-rc.d"
    fi
    # apt would read these at every call.
    rm -f "$1"/var/lib/apt/lists/*_*
}

# strip_programs BINARIES FOLDER: debug information would be most of what is packed and unpacked.
strip_programs() {
    local program
    for program in swell swell-sim; do strip -o "$2/$program" "$1/$program"; done
}

# machine_start FOLDER [OPTION OF systemd-nspawn]...
machine_start() {
    local folder=$1 deadline=$((SECONDS + 120))
    _machine_boot "$@" </dev/null &>"$folder/console.log" &
    echo $! >"$folder/pid"
    until [[ $(machine_run "$folder" systemctl is-system-running 2>/dev/null) =~ running|degraded ]]; do
        if ! machine_lives "$folder" || [ $SECONDS -ge $deadline ]; then
            tail -n 20 "$folder/console.log" >&2
            echo "error: the container did not boot" >&2
            return 1
        fi
        sleep 0.2
    done
}

# machine_run FOLDER [NAME=VALUE]... COMMAND...
machine_run() {
    local init
    init=$(machine_init "$1") || return
    nsenter --target "$init" --all env -i PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 "${@:2}"
}

# machine_add_harness FOLDER: puts this library at /harness, which is ../harness for a script in /test.
machine_add_harness() { cp -rT "$harness" "$1/root/harness"; }

# machine_test FOLDER COMMAND...: runs it in the machine's /test. A failure shows the agent's log, and ends the script.
machine_test() {
    machine_add_harness "$1"
    machine_run "$1" env --chdir /test "${@:2}" && return
    machine_run "$1" journalctl --no-pager --lines 40 --unit groundswell >&2
    exit 1
}

# machine_stop FOLDER
machine_stop() {
    local deadline=$((SECONDS + 60)) parent
    # It may end by itself meanwhile.
    if machine_lives "$1"; then kill "$(<"$1/pid")" 2>/dev/null || true; fi
    while machine_lives "$1"; do
        [ $SECONDS -lt $deadline ] || kill -KILL "$(machine_init "$1" || cat "$1/pid")" || true
        sleep 0.1
    done
    rm -f "$1/pid"
    for parent in $(_machine_cgroups); do
        find "$parent/$(_machine_name "$1")" -depth -type d -delete 2>/dev/null || true
    done
}

# machine_remove FOLDER
machine_remove() {
    machine_stop "$1"
    rm -rf --one-file-system "${1:?}"
}

# machine_lives FOLDER
machine_lives() { [ -f "$1/pid" ] && [[ $(ps -o state= -p "$(<"$1/pid")") == [^Z] ]]; }

# machine_init FOLDER: prints the id of its first process.
machine_init() { [ -f "$1/pid" ] && pgrep --parent "$(<"$1/pid")" --exact systemd; }

_machine_name() { echo "swell-test-$(cksum <<<"$1" | cut -d' ' -f1)"; }

_machine_bootstrap() {
    local root=$machine_cache/$1 mirror
    [ ! -d "$root" ] || return 0
    # shellcheck disable=SC2016
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' 2>/dev/null | sed -n 1p)
    echo "installing Debian $1 in $root; this takes about two minutes, once" >&2
    rm -rf --one-file-system "$root.partial"
    unshare --mount debootstrap --variant=minbase --include="$machine_packages" \
        "$1" "$root.partial" "${mirror:-http://deb.debian.org/debian}" &>"$root.log" ||
        { tail -n 20 "$root.log" >&2; return 1; }
    mv "$root.partial" "$root"
}

# This process's writable control groups, in the hierarchies in which systemd tracks processes.
_machine_cgroups() {
    local unified named folder
    unified=$(sed -n 's/^0:://p' /proc/self/cgroup)
    named=$(sed -n 's/^[0-9]*:name=systemd://p' /proc/self/cgroup)
    for folder in /sys/fs/cgroup{"$unified","/unified$unified","/systemd$named"}; do
        if [ -w "$folder/cgroup.procs" ]; then echo "$folder"; fi
    done
}

_machine_boot() {
    local name parent options=()
    name=$(_machine_name "$1")
    # Without a systemd to give each container a control group, two would stop each other's units.
    if [ ! -d /run/systemd/system ]; then
        options=(--keep-unit)
        for parent in $(_machine_cgroups); do
            mkdir -p "$parent/$name"
            echo $BASHPID >"$parent/$name/cgroup.procs"
        done
    fi
    # By default /tmp gets a tenth of the memory, and each model's unit keeps a copy of the debug build there.
    exec systemd-nspawn --directory "$1/root" --machine "$name" --register=no --private-network --link-journal=no \
        --tmpfs /tmp:mode=1777,size=50% --console=read-only --boot "${options[@]}" "${@:2}"
}
