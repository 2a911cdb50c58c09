# Finds QEMU, and runs a command in a namespace whose kernel starts arm64 programs with it. Source it.
# shellcheck shell=bash
fail() { printf 'error: %s\n  hint: %s\n' "$1" "$2" >&2; exit 2; }
qemu=$(command -v "${QEMU:-qemu-aarch64}") || fail "QEMU is missing" "apt install qemu-user, or name a static one in \$QEMU"

# Agents start their own program, so the kernel must know the emulator. Since Linux 6.7 a namespace can have its own.
exec_with_emulator() {
    # shellcheck disable=SC2016
    exec unshare --map-root-user --mount sh -ec \
        'mount -t binfmt_misc none /proc/sys/fs/binfmt_misc; printf %s "$0" >/proc/sys/fs/binfmt_misc/register; exec "$@"' \
        ":arm64:M:18:\\xb7\\x00::$qemu:PF" "$@"
}
