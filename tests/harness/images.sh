# Makes images from Debian's own packages, since the desk can reach no public registry.

# debian_root FOLDER: a small system with Python, whose apt can reach this machine's mirror.
debian_root() {
    cp -a --reflink=auto "$machine_cache/trixie" "$1"
    rm -f "$1"/var/cache/apt/archives/*.deb
    connect_apt "$1"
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
