# Gets QEMU, and runs a command in a namespace whose kernel starts arm64 programs with it. Source it.

# add_debian_packages PACKAGE...
add_debian_packages() {
    [ "$(id -u)" = 0 ] && apt-get update -qq &&
        DEBIAN_FRONTEND=noninteractive apt-get install -qq --no-install-recommends "$@" >/dev/null
}

# Services do not run under the QEMU 7.2 of Debian 12. That of Debian 13 is static, so it runs on any system.
# download_qemu FILE
download_qemu() (
    keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    [ -f $keyring ] || add_debian_packages debian-archive-keyring || exit
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    cd "$work" || exit
    # shellcheck disable=SC2016
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
    echo "deb [signed-by=$keyring] ${mirror:-http://deb.debian.org/debian} trixie main" >sources.list
    mkdir -p lists/partial
    # With lists of its own, this leaves the machine's apt as it is.
    apt=(apt-get -qq -o "Dir::Etc::SourceList=$work/sources.list" -o Dir::Etc::SourceParts=- -o "Dir::Cache=$work"
        -o "Dir::State::Lists=$work/lists" -o Acquire::Languages=none -o "APT::Sandbox::User=$(id -un)")
    "${apt[@]}" update || exit
    "${apt[@]}" download qemu-user || exit
    dpkg-deb --fsys-tarfile qemu-user_*.deb | tar -x ./usr/bin/qemu-aarch64 || exit
    install -D usr/bin/qemu-aarch64 "$1"
)

if [ -n "${QEMU:-}" ]; then
    qemu=$(command -v "$QEMU") || skip "\$QEMU names no program"
else
    qemu=${XDG_CACHE_HOME:-$HOME/.cache}/groundswell-ci/arm64/qemu-aarch64
    [ -x "$qemu" ] || download_qemu "$qemu" || skip "QEMU cannot be downloaded; name a static qemu-aarch64 in \$QEMU"
fi

# Agents start their own program, so the kernel must know the emulator. Since Linux 6.7 a namespace can have its own.
exec_with_emulator() {
    unshare --map-root-user --mount mount -t binfmt_misc none /proc/sys/fs/binfmt_misc ||
        skip "a namespace cannot have an emulator here; that needs Linux 6.7 with binfmt_misc"
    # shellcheck disable=SC2016
    exec unshare --map-root-user --mount sh -ec \
        'mount -t binfmt_misc none /proc/sys/fs/binfmt_misc; printf %s "$0" >/proc/sys/fs/binfmt_misc/register; exec "$@"' \
        ":arm64:M:18:\\xb7\\x00::$qemu:PF" "$@"
}
