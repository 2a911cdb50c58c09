# Run by tests/install/run inside its container, beside install.sh and the releases 1 and 2.
set -euo pipefail
source "$(dirname "$0")/../harness/all.sh"
name_failing_lines

url=http://127.0.0.1:8000 program=swell-linux-$(uname -m)
quietly openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost \
    -keyout key.pem -out certificate.pem
quietly systemd-run --same-dir python3 serve.py
eventually curl --fail $url/1/SHA256SUMS
useradd --create-home guest
export TMPDIR=/tmp/downloads
mkdir -m 1777 $TMPDIR

# The script comes through a pipe, as it does from curl.
# shellcheck disable=SC2002
install_sh() { cat /test/install.sh | PATH=${tools:-$PATH} sh -s -- "$@"; }
as_guest() { runuser -u guest -- sh /test/install.sh "$@"; }
nothing_is_left() { [[ ! -e /usr/bin/swell && -z $(find $TMPDIR /srv -type f; find $TMPDIR /var/tmp -name 'swell-install.*') ]]; }

# without COMMAND...: prints a folder for the PATH that has all commands but these.
without() {
    local folder
    folder=$(mktemp -d -p /tmp)
    cp -s /usr/bin/* "$folder"
    cp -sn /usr/sbin/* "$folder" 2>/dev/null || true
    (cd "$folder" && rm -- "$@")
    echo "$folder"
}

# pretend SYSTEM ARCHITECTURE [MISSING COMMAND]...: prints a folder for the PATH whose uname says so.
pretend() {
    local folder
    folder=$(without uname "${@:3}")
    # shellcheck disable=SC2016
    printf '#!/bin/sh\nif [ "$1" = -s ]; then echo %s; else echo %s; fi\n' "$1" "$2" | install /dev/stdin "$folder/uname"
    echo "$folder"
}

# small_release FOLDER NAME TEXT: its only file is a program that prints the text.
small_release() {
    mkdir "$1"
    printf '#!/bin/sh\necho %s\n' "$3" >"$1/$2"
    (cd "$1" && sha256sum "$2" >SHA256SUMS)
}
small_release old "$program" "swell 1.0.0"

step "a script that is cut off does nothing"
export SWELL_INSTALL_FROM=/test/old
size=$(stat -c %s install.sh)
# The last byte is only a line's end.
for length in $(grep -b '' install.sh | cut -d: -f1) $(seq $((size - 60)) $((size - 2))); do
    [ -z "$(head -c "$length" install.sh | sh -s -- --to /srv/bin 2>/dev/null)" ] || fail "$length bytes of it ran"
done
nothing_is_left
says "installed swell 1.0.0" install_sh --to /srv/bin
rm -r /srv/bin
unset SWELL_INSTALL_FROM

step "bad options, and systems without a release"
says "usage: " install_sh --help
refuses "no public address yet" install_sh
refuses "'--form' is unknown" install_sh --form $url/1
refuses "--from has no value" install_sh --from
for address in http://mirror.invalid/1 http://127.0.0.1.invalid/1 http://127.0.0.1:80@mirror.invalid/1 ftp://127.0.0.1/1; do
    refuses "without https" install_sh --from $address
done
tools=$(pretend Linux riscv64) refuses "cannot install on riscv64" install_sh --from $url/1
tools=$(pretend FreeBSD amd64) refuses "cannot install on FreeBSD" install_sh --from $url/1
tools=$(pretend MINGW64_NT-10.0 x86_64) refuses WSL install_sh --from $url/1
tools=$(without curl wget) refuses "neither curl nor wget" install_sh --from $url/1
tools=$(without sha256sum) refuses "neither sha256sum nor shasum" install_sh --from $url/1
nothing_is_left

mkdir damaged missing unlisted twice page
cp 1/{SHA256SUMS,*.deb,"$program"} damaged/
for file in damaged/{*.deb,"$program"}; do printf damage | dd of="$file" bs=1 seek=100000 conv=notrunc status=none; done
cp 1/SHA256SUMS missing/
ln 1/{*.deb,"$program"} unlisted/
grep -v -e '\.deb$' -e "$program" 1/SHA256SUMS >unlisted/SHA256SUMS
cat {1,2}/SHA256SUMS >twice/SHA256SUMS
echo '<html>Please log in</html>' >page/SHA256SUMS

declare -A with=([curl]=$(without wget) [wget]=$(without curl) [busybox]=$(without curl wget sh grep sha256sum mktemp))
for command in wget sh grep sha256sum mktemp; do ln -s /usr/bin/busybox "${with[busybox]}/$command"; done
for client in curl wget busybox; do
    step "bad downloads with $client"
    tools=${with[$client]}
    # Without an option it takes the package.
    for option in "" --to=/srv/bin; do
        refuses "is damaged" install_sh --from $url/damaged $option
        refuses "cannot get $url/cut/1/" install_sh --from $url/cut/1 $option
        [[ $said == *getting* ]]
        refuses "is damaged" install_sh --from $url/short/1 $option
        refuses 404 install_sh --from $url/missing $option
        refuses "does not list one" install_sh --from $url/unlisted $option
    done
    refuses "cannot get $url/nowhere/SHA256SUMS" install_sh --from $url/nowhere
    refuses "cannot get" install_sh --from http://127.0.0.1:8001
    refuses "lists 2" install_sh --from $url/twice
    refuses "does not list one" install_sh --from $url/page
    nothing_is_left
    says "installed swell" install_sh --from $url/1/ --to "/srv/my bin"
    cmp "/srv/my bin/swell" "1/$program"
    rm -r "/srv/my bin"
done

echo "ca_certificate = $PWD/certificate.pem" >wgetrc
# redirected PATH: installs from there over https, with the server's certificate trusted by every client.
redirected() {
    WGETRC=$PWD/wgetrc SSL_CERT_FILE=$PWD/certificate.pem CURL_CA_BUNDLE=$PWD/certificate.pem \
        install_sh --from "https://localhost:8443/$1/old" --to /srv/bin
}
for client in curl wget busybox; do
    step "redirects with $client"
    tools=${with[$client]}
    for path in to-http to-upper-case to-no-scheme to-https/to-http to-http/to-https; do
        refuses "cannot get" redirected $path
    done
    refuses "cannot get" install_sh --from $url/to-same-scheme/old --to /srv/bin
    nothing_is_left
    for path in to-https to-path to-https/to-path; do
        says "installed swell 1.0.0" redirected $path
        rm -r /srv/bin
    done
done
tools=${with[wget]}
says "installed swell 1.0.0" redirected to-parent
rm -r /srv/bin
echo "logfile = /dev/null" >>wgetrc
refuses "does not show where it was redirected" redirected to-http
nothing_is_left
unset tools

step "a temporary folder that is small, full, read-only or missing"
small_release padded "$program" "swell 1.0.0; exit"
head -c 3M /dev/zero >>"padded/$program"
(cd padded && sha256sum "$program" >SHA256SUMS)
mount -t tmpfs -o size=2m,noexec tmpfs $TMPDIR
# falls_back RELEASE
falls_back() {
    says "goes to /var/tmp" install_sh --from "$1" --to /srv/bin
    cmp /srv/bin/swell "padded/$program"
    rm -r /srv/bin
}
for client in curl wget busybox; do tools=${with[$client]} falls_back $url/padded; done
falls_back /test/padded
TMPDIR=/nowhere falls_back $url/padded
mount -t tmpfs -o size=2m tmpfs /var/tmp
refuses "no room for the download" install_sh --from $url/padded --to /srv/bin
nothing_is_left
TMPDIR=/var/tmp refuses "no room for the download" install_sh --from $url/padded --to /srv/bin
nothing_is_left
umount /var/tmp
refuses "No space" cp /dev/zero $TMPDIR/filler
falls_back $url/padded
rm $TMPDIR/filler
mount -o remount,ro $TMPDIR
falls_back $url/padded
nothing_is_left

step "noexec does not matter for the download, and is named for the program's folder"
mount -o remount,rw,noexec $TMPDIR
says "installed swell 1.0.0" install_sh --from $url/old --to /srv/bin
rm -r /srv/bin
refuses noexec install_sh --from $url/old --to $TMPDIR
TMPDIR=/var/tmp refuses "make room" install_sh --from $url/padded --to /tmp/downloads
nothing_is_left
umount $TMPDIR

step "a user without root gets the program, and a failed upgrade keeps it"
own=~guest/.local/bin/swell
says "add ${own%/*} to your PATH" as_guest --from $url/old
refuses "is damaged" as_guest --from $url/damaged
small_release broken "$program" "'cannot start'; exit 1"
refuses "does not run here" as_guest --from $url/broken
says "swell 1.0.0" "$own" --version
quietly as_guest --from $url/1
cmp "$own" "1/$program"
[[ $(stat -c '%U %a' "$own") == "guest 755" && $(ls -A "${own%/*}") == swell ]]
refuses "cannot write into /usr/bin" as_guest --from $url/old --to /usr/bin
nothing_is_left

step "the simulator goes beside the program, unless either is damaged"
small_release both "$program" "swell 1.0.0"
cp "both/$program" "both/${program/swell/swell-sim}"
(cd both && sha256sum swell* >SHA256SUMS)
quietly install_sh --from $url/both --to /srv/bin
[[ -x /srv/bin/swell && -x /srv/bin/swell-sim ]]
rm -r /srv/bin
echo damage >>"both/$program"
refuses "is damaged" install_sh --from $url/both --to /srv/bin
nothing_is_left

step "macOS gets its own program, verified by shasum"
small_release mac swell-macos-aarch64 "swell for a Mac"
mac=$(pretend Darwin arm64 sha256sum)
# shellcheck disable=SC2016
printf '#!/bin/sh\n[ "$*" = "-a 256" ] && exec /usr/bin/sha256sum\n' | install /dev/stdin "$mac/shasum"
tools=$mac refuses "no program for macos on aarch64" install_sh --from $url/1
tools=$mac says "installed swell for a Mac as /usr/local/bin/swell" install_sh --from $url/mac
rm /usr/local/bin/swell

step "the deb: a second run, an upgrade, and no downgrade"
installed_deb() { dpkg-query --show --showformat '${Version}' groundswell; }
# A hardened machine, on which root came from `su`. apt needs a temporary folder too.
mount -t tmpfs -o ro tmpfs /tmp
(umask 077 && TMPDIR='' tools=/usr/bin says "swell join" install_sh --from $url/1)
umount /tmp
[ "$(stat -c %a /etc/groundswell/agent.toml)" = 644 ]
mkdir relative
TMPDIR=relative says "already the newest" install_sh --from $url/1
rmdir relative
[[ $(installed_deb) == *-1 ]]
quietly install_sh --from 2
refuses "was not installed" install_sh --from $url/1
[[ $(installed_deb) == *-2 ]]
quietly apt-get purge --yes groundswell
nothing_is_left

step "without a package manager: the program and its unit, and an upgrade under a running agent"
tools=$(without apt-get)
agent() { systemctl show --value --property MainPID groundswell; }
runs_installed_program() { [ "/proc/$(agent)/exe" -ef /usr/bin/swell ] && swell status; }
says "swell join" install_sh --from $url/1
quietly swell join "$(cd /tmp && found_fleet)"
eventually runs_installed_program
before=$(agent)
says "the agent restarts" install_sh --from $url/2
eventually runs_installed_program
[ "$(agent)" != "$before" ]
says groundswell-firewall systemctl show --property Wants multi-user.target
quietly systemctl disable --now groundswell groundswell-firewall
rm -r /usr/bin/swell /etc/systemd/system/groundswell*.service /{etc,var/lib}/groundswell

step "nftables comes from the package manager, or is asked for"
mv /usr/sbin/nft nft.aside
bare=$(without apt-get)
tools=$bare says "warning: install the package nftables" install_sh --from $url/1
printf '#!/bin/sh\nmv /test/nft.aside /usr/sbin/nft\n' | install /dev/stdin "$bare/dnf"
tools=$bare quietly install_sh --from $url/1
[[ -x /usr/sbin/nft && $said != *warning* ]]
quietly systemctl disable groundswell-firewall
rm /usr/bin/swell /etc/systemd/system/groundswell*.service

step "the rpm, where rpm manages the system"
# On Debian, rpm knows of no installed package, so an empty one provides what the system has.
{
    printf '%s\n' 'Name: base' 'Version: 1' 'Release: 1' 'Summary: The system' 'License: MIT' 'Provides: coreutils'
    rpm --query --requires --package 1/*.rpm | sed '/^rpmlib/d; s/^/Provides: /'
    printf '%s\n' %description %files
} >base.spec
quietly rpmbuild -bb --define "_topdir /tmp/rpm" base.spec
quietly rpm --install /tmp/rpm/RPMS/*/base-*.rpm
says "swell join" install_sh --from $url/1
quietly install_sh --from $url/1
quietly install_sh --from $url/2
says "-2." rpm --query groundswell
cmp /usr/bin/swell "2/$program"
