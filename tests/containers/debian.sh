# Makes images from Debian's own packages, since the desk can reach no public registry.
# shellcheck shell=bash

# debian_root FOLDER: a small system with Python, whose apt can reach this machine's mirror.
debian_root() {
    cp -a --reflink=auto "$machine_cache/trixie" "$1"
    cp /etc/hosts /etc/resolv.conf "$1/etc/"
    printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$1/usr/sbin/policy-rc.d"
    rm -f "$1"/var/cache/apt/archives/*.deb
    quietly chroot "$1" apt-get update
}

# debian_import ROOT TAG: as one layer, like Debian's own image.
debian_import() {
    tar -C "$1" --exclude=./{dev,proc,var/cache/apt,var/lib/apt/lists,usr/share/{doc,man,locale,info}}/'*' -c . |
        docker import - "$2" >/dev/null
}

# debian_download ROOT FOLDER PACKAGE...: with all that they need and the root lacks.
debian_download() {
    quietly chroot "$1" apt-get install --yes --download-only --no-install-recommends "${@:3}"
    mkdir -p "$2"
    mv "$1"/var/cache/apt/archives/*.deb "$2"
}
