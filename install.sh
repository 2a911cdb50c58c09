#!/bin/sh
# Installs Groundswell from the folder of a release: docs/installing.md.
# The shell runs nothing before it has read the last brace, so a download that is cut off does nothing.
{
set -eu

# The project has no public address yet. deploy/gather-release writes a release's own address into this line of its copy.
address=''

usage() {
    cat <<'END'
usage: sh install.sh [--from RELEASE] [--to FOLDER]

As root on Linux it installs the deb or the rpm, or else /usr/bin/swell and its systemd units, and nftables.
Otherwise it installs only the program: into ~/.local/bin, or for root on macOS into /usr/local/bin. Run it again to upgrade.
The simulator, swell-sim, goes beside swell.

  --from RELEASE   the https URL or the path of a folder with SHA256SUMS; default: $SWELL_INSTALL_FROM
  --to FOLDER      install only the program, into this folder

Downloads go to $TMPDIR or /tmp, or to /var/tmp if they do not fit there.
END
}

# fail WHAT WHY WHAT-TO-DO
fail() {
    printf 'error: %s\n  why: %s\n  hint: %s\n' "$1" "$2" "$3" >&2
    exit 1
}

has() { command -v "$1" >/dev/null 2>&1; }

read_options() {
    from=${SWELL_INSTALL_FROM:-$address}
    to=
    while [ $# -gt 0 ]; do
        case $1 in
        -h | --help) usage; exit ;;
        --from=?*) from=${1#*=} ;;
        --to=?*) to=${1#*=} ;;
        --from | --to)
            [ -n "${2:-}" ] || fail "cannot read the options" "$1 has no value" "see sh install.sh --help"
            if [ "$1" = --from ]; then from=$2; else to=$2; fi
            shift
            ;;
        *) fail "cannot read the options" "'$1' is unknown" "see sh install.sh --help" ;;
        esac
        shift
    done
}

check_source() {
    case $from in
    '')
        fail "there is nothing to install from" "Groundswell has no public address yet" \
            "make a release with \`deploy/build-release dist\`, and name its folder or URL with --from"
        ;;
    https://*) ;;
    *://*)
        printf '%s\n' "$from" | grep -Eq '^http://(127\.0\.0\.1|localhost|\[::1\])(:[0-9]+)?(/|$)' ||
            fail "will not install from $from" "without https, the files and their checksums can be replaced on the way" \
                "use https, or copy the folder to this machine and name its path"
        ;;
    esac
    from=${from%/}
}

find_platform() {
    case $(uname -s) in
    Linux) system=linux ;;
    Darwin) system=macos ;;
    MINGW* | MSYS* | CYGWIN* | Windows*)
        fail "cannot install on Windows itself" "Groundswell needs Linux or macOS" "run this script inside WSL 2"
        ;;
    *) fail "cannot install on $(uname -s)" "Groundswell needs Linux or macOS" "use a machine with one of these" ;;
    esac
    case $(uname -m) in
    x86_64 | amd64) architecture=x86_64 debian_architecture=amd64 ;;
    aarch64 | arm64) architecture=aarch64 debian_architecture=arm64 ;;
    *)
        fail "cannot install on $(uname -m)" "releases are built only for x86_64 and aarch64" \
            "try building from source: cargo install --locked --profile quick --path agent"
        ;;
    esac
}

# has_room FOLDER: whether another MiB fits. Unlike df, writing also finds quotas and read-only file systems.
has_room() {
    dd if=/dev/urandom of="$1/.room" bs=1024 count=1024 2>/dev/null && rm -- "$1/.room"
}

# make_work PARENT: fails if no work folder can be made there.
make_work() {
    # apt would take a relative path for the name of a package.
    case $1 in
    /*) parent=$1 ;;
    *) parent=$PWD/$1 ;;
    esac
    work=$(mktemp -d "$parent/swell-install.XXXXXX" 2>/dev/null) && has_room "$work"
}

# /tmp is often a small part of the memory, and /var/tmp is on a disk.
move_work() {
    former=$work
    if [ "$parent" = /var/tmp ] || ! make_work /var/tmp; then
        fail "there is no room for the download" "neither TMPDIR ($temporary) nor /var/tmp can take it" \
            "make room, or name another folder in TMPDIR; nothing was installed"
    fi
    echo "note: $temporary is full or not writable, so the download goes to /var/tmp"
    if [ -n "$former" ]; then
        for kept in "$former"/*; do
            [ ! -f "$kept" ] || cp -- "$kept" "$work/"
        done
        rm -rf -- "$former"
    fi
}

# check_redirects URL: reads wget's log of that download, and fails unless every redirect in it led to https.
check_redirects() {
    current=$1
    # The second form is that of wget2, which names the address of each response.
    sed -n -e 's/^  *[Ll][Oo][Cc][Aa][Tt][Ii][Oo][Nn]:[[:space:]]*//p' -e 's/^HTTP response [^[]*\[\(.*\)\]$/\1/p' |
        while read -r target; do
            case $target in
            "$1" | [Hh][Tt][Tt][Pp][Ss]://*) current=$target ;;
            *)
                if [ "${current%%:*}" = http ] || ! is_relative "$target"; then
                    echo "it redirects to $target, and without https the files and their checksums can be replaced on the way" >&2
                    exit 1
                fi
                ;;
            esac
        done
}

# is_relative TARGET: whether wget keeps the scheme when it is redirected there.
is_relative() {
    case $1 in
    /*) true ;;
    '' | *:*) false ;;
    # BusyBox, which has no --version, takes the first word for a host that it reaches by http.
    *) wget --version >/dev/null 2>&1 ;;
    esac
}

# download_with_wget NAME
# No option keeps every wget on https, so the file counts only if the log shows that it stayed there. Whoever answers over http
# can add to the log, but cannot remove the redirect that led there. The log is kept in memory, since a full disk would cut it off.
download_with_wget() {
    # The BusyBox of Debian 12 crashes on -T.
    timeout=-T60 ended=0
    { wget "$timeout" --help; } >/dev/null 2>&1 || ended=$?
    [ "$ended" -lt 128 ] || timeout=''
    ended=0
    # BusyBox's wget knows only these options.
    log=$(LC_ALL=C wget -S ${timeout:+"$timeout"} -t 3 -O "$work/$1" "$from/$1" 2>&1) || ended=$?
    printf '%s\n' "$log" | check_redirects "$from/$1" || return 1
    if [ "$ended" != 0 ]; then
        printf '%s\n' "$log" | grep '^[^ ]' | tail -n 2 >&2
        return 1
    fi
    if ! printf '%s\n' "$log" | grep -Eq '^(  HTTP/|HTTP response )'; then
        echo "wget does not show where it was redirected; install curl, or remove \`logfile\` from wgetrc" >&2
        return 1
    fi
    case $log in
    *'certificate validation not implemented'*)
        echo "warning: this wget did not check the certificate of $from; install curl or openssl to have it checked" >&2
        ;;
    esac
}

# download NAME: into the work folder.
download() {
    case $from in
    *://*)
        if has curl; then
            # The speed limit ends a download that stalls.
            curl --fail --silent --show-error --location --proto-redir =https --connect-timeout 30 \
                --speed-limit 1 --speed-time 60 --output "$work/$1" "$from/$1"
        elif has wget; then
            download_with_wget "$1"
        else
            echo "neither curl nor wget is installed" >&2
            return 1
        fi
        ;;
    *) cp -- "$from/$1" "$work/$1" ;;
    esac
}

fetch() {
    while :; do
        status=0
        why=$(download "$1" 2>&1) || status=$?
        # The clients do not all say that the disk is full, and a package manager needs some room after them.
        if has_room "$work"; then break; fi
        rm -f -- "$work/$1"
        move_work
    done
    [ "$status" = 0 ] ||
        fail "cannot get $from/$1" "$why" "check the address and the network, and run this again; nothing was installed"
    [ -z "$why" ] || printf '%s\n' "$why" >&2
}

checksum() {
    if has sha256sum; then
        sha256sum
    elif has shasum; then
        shasum -a 256
    else
        fail "cannot verify downloads" "neither sha256sum nor shasum is installed" "install coreutils"
    fi
}

# fetch_verified WHAT PATTERN: gets the one file of the list whose name matches, and leaves its path in $file.
# No pattern matches a slash, so the list cannot name a file outside the folder.
fetch_verified() {
    matches=$(grep -Ec "^[0-9a-f]{64} [ *]$2\$" "$work/SHA256SUMS") || true
    [ "$matches" != 0 ] ||
        fail "the release has no $1" "$from/SHA256SUMS does not list one" "name a release that has it with --from"
    [ "$matches" = 1 ] ||
        fail "cannot choose the $1" "$from/SHA256SUMS lists $matches" "name the folder of a single release with --from"
    line=$(grep -E "^[0-9a-f]{64} [ *]$2\$" "$work/SHA256SUMS")
    name=${line##*[ *]}
    echo "getting $from/$name"
    fetch "$name"
    file=$work/$name
    found=$(checksum <"$file")
    [ "${found%% *}" = "${line%% *}" ] ||
        fail "$name is damaged" "its SHA-256 is ${found%% *}, and SHA256SUMS says ${line%% *}" \
            "run this again, and if that fails too tell whoever serves the folder; nothing was installed"
}

# A 64-bit kernel may run a 32-bit Debian, which takes the program but not the package.
takes_deb() { has apt-get && [ "$(dpkg --print-architecture 2>/dev/null)" = "$debian_architecture" ]; }

# Other systems may have the rpm command too, with an empty database.
takes_rpm() { has rpm && rpm --query --whatprovides coreutils >/dev/null 2>&1; }

# rpm fetches no dependencies, and a new machine's apt may have no package lists.
install_nftables() {
    if (PATH=$PATH:/usr/sbin:/sbin && has nft); then return; fi
    echo "installing nftables, for network policies"
    if has apt-get; then
        TMPDIR=$work apt-get update || true
        TMPDIR=$work DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 install --yes nftables && return
    elif has dnf; then
        dnf install --assumeyes nftables && return
    elif has zypper; then
        zypper --non-interactive install nftables && return
    fi
    echo "warning: install the package nftables; without it, no port of a release can be closed" >&2
}

install_deb() {
    fetch_verified "deb for $debian_architecture" "groundswell_[0-9A-Za-z.+~-]+_$debian_architecture\.deb"
    install_nftables
    # apt reads the file as a user of its own.
    chmod 755 "$work"
    TMPDIR=$work DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=300 install --yes "$file" ||
        fail "$name was not installed" "apt-get failed, and says why above" \
            "mend that and run this again, or install only the program with --to FOLDER"
}

install_rpm() {
    fetch_verified "rpm for $architecture" "groundswell-[0-9A-Za-z.+~-]+\.$architecture\.rpm"
    install_nftables
    rpm --upgrade --replacepkgs "$file" ||
        fail "$name was not installed" "rpm failed, and says why above" \
            "mend that and run this again, or install only the program with --to FOLDER"
}

# stage PROGRAM COPY: fetches the program, and tries it at COPY, which lies in its folder. Sets $version.
stage() {
    folder=${2%/*}
    # The folder of a single build has plain names.
    fetch_verified "program for $system on $architecture" "$1(-$system-$architecture)?"
    why=$({ mkdir -p -- "$folder" && cp -- "$file" "$2" && chmod -- 755 "$2"; } 2>&1) ||
        fail "cannot write into $folder" "$why" "make room if it is full, run this as root, or name another folder with --to"
    [ -x "$2" ] ||
        fail "no program can run from $folder" "its file system forbids that, as the mount option noexec does" \
            "name another folder with --to; nothing was installed"
    version=$("$2" --version 2>&1) ||
        fail "$name does not run here" "$version" "name a release for this machine with --from; nothing was installed"
    [ ! -d "$folder/$1" ] || fail "cannot write $folder/$1" "it is a folder" "name another folder with --to"
}

# install_program FOLDER
install_program() {
    # `swell release plan --try` starts the simulator beside it.
    if grep -Eq " [ *]swell-sim(-$system-$architecture)?\$" "$work/SHA256SUMS"; then
        partial_simulator=$1/.swell-sim.$$
        stage swell-sim "$partial_simulator"
    fi
    partial=$1/.swell.$$
    stage swell "$partial"

    # Renaming replaces a program at once, also while it runs.
    [ -z "$partial_simulator" ] || mv -f -- "$partial_simulator" "$1/swell-sim"
    mv -f -- "$partial" "$1/swell"
    echo "installed $version as $1/swell"
    first=$(command -v swell) || true
    if [ -z "$first" ]; then
        echo "to run it by name, add $1 to your PATH"
    elif ! cmp -s "$first" "$1/swell"; then
        echo "note: your PATH finds another one first, $first"
    fi
}

install_program_and_unit() {
    fetch_verified "systemd unit" 'groundswell\.service'
    # Releases up to 0.4.0 do not have this one.
    if grep -q 'groundswell-firewall\.service$' "$work/SHA256SUMS"; then
        fetch_verified "unit for network policies" 'groundswell-firewall\.service'
    fi
    install_program /usr/bin
    install_nftables
    cp "$work"/groundswell*.service /etc/systemd/system/
    if [ -e "$work/groundswell-firewall.service" ]; then
        systemctl --quiet add-wants multi-user.target groundswell-firewall.service
    fi
    systemctl daemon-reload
    if systemctl --quiet is-active groundswell; then
        # `systemctl restart` would stop services.
        systemctl kill --signal=HUP --kill-who=main groundswell
        echo "the agent restarts; its services keep running"
    else
        echo "to start, run the \`swell join\` line that \`swell fleet init\` or \`swell fleet token\` prints"
    fi
}

main() {
    read_options "$@"
    find_platform
    check_source
    umask 022
    temporary=${TMPDIR:-/tmp} work='' former='' partial='' partial_simulator=''
    trap 'rm -rf -- ${work:+"$work"} ${former:+"$former"} ${partial:+"$partial"} ${partial_simulator:+"$partial_simulator"}' EXIT
    trap 'exit 1' HUP INT TERM
    make_work "$temporary" || move_work
    fetch SHA256SUMS

    if [ -n "$to" ]; then
        install_program "$to"
    elif [ "$(id -u)" != 0 ]; then
        [ -n "${HOME:-}" ] || fail "cannot choose a folder" "HOME is not set" "name one with --to"
        install_program "$HOME/.local/bin"
        [ "$system" = macos ] || echo "on a machine that is to join a fleet, run this as root instead"
    elif [ "$system" = macos ]; then
        install_program /usr/local/bin
    elif takes_deb; then
        install_deb
    elif takes_rpm; then
        install_rpm
    elif [ -d /run/systemd/system ]; then
        install_program_and_unit
    else
        install_program /usr/bin
        install_nftables
        echo "there is no systemd here, so have your supervisor run \`swell join TOKEN --run\`"
    fi
}

# In a pipe, the standard input is this script.
main "$@" </dev/null
}
