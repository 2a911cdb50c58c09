# Functions for scripts that test on a Debian machine with systemd, in a container without network. Needs root.
# A machine is a folder. To reboot it, call machine_stop and machine_start.
# shellcheck shell=bash

machine_packages=systemd,systemd-sysv,dbus,iproute2,procps,curl,python3,nftables
machine_cache="${XDG_CACHE_HOME:-$HOME/.cache}/groundswell-systemd/$(cksum <<<"$machine_packages" | cut -d' ' -f1)"

# Prints why no container can boot here, if that is so.
machine_obstacle() {
    if [ "$(id -u)" != 0 ]; then
        echo "containers need root"
    elif ! command -v debootstrap >/dev/null || ! command -v systemd-nspawn >/dev/null; then
        echo "the packages debootstrap and systemd-container are needed"
    elif ! unshare --mount --pid --net --fork true 2>/dev/null; then
        echo "this machine does not allow namespaces"
    elif [ -z "$(_machine_cgroups)" ]; then
        echo "this machine's control groups are read-only"
    fi
}

# machine_skip WHY: ends the script with the code by which .ci/run and .ci/nightly know a check that could not run.
machine_skip() {
    echo "SKIPPED: $1"
    exit 77
}

# Skips the script unless containers can boot here.
machine_need() {
    local obstacle
    obstacle=$(machine_obstacle)
    [ -z "$obstacle" ] || machine_skip "$obstacle"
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

# machine_start FOLDER [OPTION OF systemd-nspawn]...
machine_start() {
    local folder=$1 deadline=$((SECONDS + 120))
    _machine_boot "$@" </dev/null &>"$folder/console.log" &
    echo $! >"$folder/pid"
    until [[ $(machine_run "$folder" systemctl is-system-running 2>/dev/null) =~ running|degraded ]]; do
        if ! _machine_lives "$folder" || [ $SECONDS -ge $deadline ]; then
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
    init=$(_machine_init "$1") || return
    nsenter --target "$init" --all env -i PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 "${@:2}"
}

# machine_stop FOLDER
machine_stop() {
    local deadline=$((SECONDS + 60)) parent
    # It may end by itself meanwhile.
    if _machine_lives "$1"; then kill "$(<"$1/pid")" 2>/dev/null || true; fi
    while _machine_lives "$1"; do
        [ $SECONDS -lt $deadline ] || kill -KILL "$(_machine_init "$1" || cat "$1/pid")" || true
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

_machine_name() { echo "swell-test-$(cksum <<<"$1" | cut -d' ' -f1)"; }
_machine_lives() { [ -f "$1/pid" ] && [[ $(ps -o state= -p "$(<"$1/pid")") == [^Z] ]]; }
_machine_init() { [ -f "$1/pid" ] && pgrep --parent "$(<"$1/pid")" --exact systemd; }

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
