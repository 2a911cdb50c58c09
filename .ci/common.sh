# What .ci/run and .ci/nightly share: the cache, the tools, and jobs with a table of their results.
# A job is a function `job_NAME`. It exits with 77 if it cannot run on this machine, after saying why.
# shellcheck shell=bash

kept="${XDG_CACHE_HOME:-$HOME/.cache}/groundswell-ci"
kept_mib_max=40000
export CARGO_TERM_COLOR=never CARGO_TARGET_DIR="$kept/target"
# Most runs follow a small change to a crate that many others use. Optimised builds stay as users make them.
unset CARGO_INCREMENTAL
export CARGO_PROFILE_DEV_INCREMENTAL=true CARGO_PROFILE_QUICK_INCREMENTAL=false
export programs="$CARGO_TARGET_DIR/debug"
export PATH="$PATH:$kept/servers/usr/bin:$kept/servers/usr/sbin:$kept/tools/bin"
skipped=77

step() { printf '\n== %s (%s s)\n' "$1" "$SECONDS"; }

skip() {
    echo "SKIPPED: $1"
    exit $skipped
}

is_small_enough() { [ "$(du -sm "$kept" | cut -f1)" -le $kept_mib_max ]; }

# Goes to a copy of the work tree in which only the files that have changed since the last run are new. Cargo goes by
# the times of files, so it would otherwise build everything for a fresh clone, and nothing for an older one.
enter_copy() {
    mkdir -p "$kept"
    exec 9>"$kept.lock"
    flock --nonblock 9 || { echo "waiting for the other run that uses $kept" && flock 9; }
    is_small_enough || rm -rf "${kept:?}"/*/debug/incremental
    is_small_enough || rm -rf "${kept:?}"/*
    (need_packages rsync git) || exit 1
    rsync --recursive --links --perms --checksum --delete --exclude target/ ./ "$kept/source"
    cd "$kept/source" || exit
    rm -rf "$kept/logs"
    mkdir "$kept/logs"
}

# Jobs that run at once must take turns.
locked_apt() { DEBIAN_FRONTEND=noninteractive flock "$kept/apt.lock" apt-get -qq -o DPkg::Lock::Timeout=600 "$@" >/dev/null; }

# need_packages DEBIAN_PACKAGE...
need_packages() {
    local package missing=()
    for package; do
        if ! command -v "$package" >/dev/null && ! dpkg-query --status "$package" 2>/dev/null | grep -q 'ok installed'; then
            missing+=("$package")
        fi
    done
    [ ${#missing[@]} != 0 ] || return 0
    { [ "$(id -u)" = 0 ] && command -v apt-get >/dev/null; } || skip "install ${missing[*]}, or run this as root on Debian"
    locked_apt update
    locked_apt install --no-install-recommends "${missing[@]}"
}

# need_server PROGRAM DEBIAN_PACKAGE...: they are only unpacked, because installing them would start services.
need_server() {
    ! command -v "$1" >/dev/null || return 0
    [ "$(id -u)" = 0 ] || skip "install $1, or run this as root on Debian"
    local folder package
    folder=$(mktemp -d)
    chmod 777 "$folder"
    locked_apt update
    (cd "$folder" && locked_apt download "${@:2}")
    for package in "$folder"/*.deb; do dpkg-deb --extract "$package" "$kept/servers"; done
    rm -r "$folder"
}

# need_crate NAME VERSION [OPTION]...: these tools run for seconds, so a debug build is enough.
need_crate() {
    CARGO_PROFILE_DEV_DEBUG=0 CARGO_TARGET_DIR="$kept/tools/target" \
        cargo install "$1" --version "$2" --locked --quiet --debug --root "$kept/tools" "${@:3}"
    rm -rf "$kept/tools/target"
}

need_containers() { need_packages debootstrap systemd-container; }

# Builds the tests, and with them `swell` and `swell-sim`.
build() { cargo test --workspace --locked --no-run; }

# run_job NAME: keeps its output, exit code and times for `report`.
run_job() {
    local log=$kept/logs/$1 TIMEFORMAT='%0R %0U %0S'
    set +e
    { time { (set -e; "job_${1//-/_}") &>"$log.log" 9>&-; }; } 2>"$log.time"
    echo $? >"$log.code"
    set -e
    echo "$1: $(result_of "$1") ($SECONDS s)"
}

result_of() {
    case $(<"$kept/logs/$1.code") in
    0) echo passed ;;
    "$skipped") grep '^SKIPPED: ' "$kept/logs/$1.log" | tail -n 1 ;;
    *) echo FAILED ;;
    esac
}

# report NAME...: prints the jobs' output, that of failed ones last, and the table. Fails if a job has failed. With $CI
# set it also fails if one was skipped, since nobody reads the table there.
report() {
    local job failed=() unchecked=() real user system
    for job; do
        case $(<"$kept/logs/$job.code") in
        0) step "$job" && cat "$kept/logs/$job.log" ;;
        "$skipped") unchecked+=("$job") ;;
        *) failed+=("$job") ;;
        esac
    done
    for job in "${failed[@]}"; do step "$job" && cat "$kept/logs/$job.log"; done
    step results
    printf '%-14s %8s %8s  %s\n' job seconds cpu result
    for job; do
        read -r real user system <"$kept/logs/$job.time"
        printf '%-14s %8d %8d  %s\n' "$job" "$real" $((user + system)) "$(result_of "$job")"
    done
    [ ${#failed[@]} = 0 ] || return 1
    [ ${#unchecked[@]} = 0 ] || [ -z "${CI:-}" ]
}
