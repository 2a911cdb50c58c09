# A signed apt repository on `lb`, with the suites `stable` and `stable-security`, and the packages in it.

mirror() { echo "$top/lb/root/srv/mirror"; }
with_key() { gpg --homedir "$top/gpg" --batch --yes --quiet "$@" && gpgconf --homedir "$top/gpg" --kill all; }

repository_create() {
    local name
    mkdir -p "$(mirror)"/test/pool/stable{,-security}
    mkdir -m 700 "$top/gpg"
    with_key --passphrase '' --quick-generate-key 'Test repository' ed25519 sign never
    for name in "${members[@]}"; do with_key --export >"$top/$name/root/etc/apt/test.gpg"; done
    publish_library 200
    publish_tool
    mirror_start
}

mirror_start() {
    quietly ssh lb systemd-run --collect --unit mirror python3 -m http.server --directory /srv/mirror 8000
    eventually curl -f http://lb:8000/
}

repository_sign() (
    local suite index
    cd "$(mirror)/test" || return
    # apt takes an index of the same second for unchanged.
    sleep 1
    for suite in stable stable-security; do
        index=dists/$suite/main/binary-$(dpkg --print-architecture)
        rm -rf "dists/$suite"
        mkdir -p "$index"
        apt-ftparchive packages "pool/$suite" >"$index/Packages"
        apt-ftparchive release -o APT::FTPArchive::Release::Origin=Test -o "APT::FTPArchive::Release::Codename=$suite" \
            "dists/$suite" >Release
        with_key --clearsign --output "dists/$suite/InRelease" Release
    done
)

# package_begin NAME [COMMAND OF ITS postinst]: in ./package, with a new number in $version.
package_begin() {
    echo "$1" >>versions
    version=$(wc -l <versions)
    rm -rf package
    mkdir -p package/{DEBIAN,etc,usr/lib/systemd/system}
    # dpkg drops a package all of whose files are also in another.
    touch "package/usr/lib/$1.mark"
    printf '%s\n' "Package: $1" "Version: $version" 'Architecture: all' 'Maintainer: Test <test@shop.test>' \
        'Description: for a test' >package/DEBIAN/control
    printf '#!/bin/sh\n%s\n' "${2:-true}" | install /dev/stdin package/DEBIAN/postinst
}

# package_publish SUITE
package_publish() {
    quietly dpkg-deb --build -Znone package "$(mirror)/test/pool/$1"
    repository_sign
}

# publish_library STATUS [COMMAND OF ITS postinst]: the site and greeter.service load it. STATUS is an expression in C.
publish_library() {
    package_begin libgreeting "${2:-}"
    cc -shared -x c -o package/usr/lib/libgreeting.so - <<<"int status(int is_front_page) { return $1; }"
    printf '%s\n' '[Service]' 'Environment=LD_PRELOAD=/usr/lib/libgreeting.so' 'ExecStart=sleep 9d' \
        '[Install]' 'WantedBy=multi-user.target' >package/usr/lib/systemd/system/greeter.service
    package_publish stable-security
}

# publish_tool [COMMAND OF ITS postinst] [LINE OF ITS control]
publish_tool() {
    package_begin tool "${1:-}"
    echo "version = $version" >package/etc/tool.conf
    echo /etc/tool.conf >package/DEBIAN/conffiles
    [ -z "${2:-}" ] || echo "$2" >>package/DEBIAN/control
    package_publish stable
}

# publish_scripts: `direct` and `wrapped` write their version to /run. Only the second comes with a unit, and hides its name.
publish_scripts() {
    package_begin scripts
    printf '%s\n' '#!/bin/sh' "echo $version >/run/direct" 'sleep 9d' | install -D /dev/stdin package/usr/bin/direct
    printf '%s\n' '#!/bin/sh' "echo $version >/run/wrapped" 'exec sleep 9d' | install /dev/stdin package/usr/bin/wrapped
    printf '%s\n' '[Service]' 'ExecStart=wrapped' >package/usr/lib/systemd/system/wrapped.service
    package_publish stable
}

# publish_kernel: a new image of 20 MB, and the metapackage that needs it. The image's name is left in $kernel.
publish_kernel() {
    local release
    release=1.$(wc -l <versions).0-test
    kernel=linux-image-$release
    package_begin "$kernel"
    mkdir package/boot
    head -c 20M /dev/zero >"package/boot/vmlinuz-$release"
    package_publish stable
    package_begin linux-image-test
    echo "Depends: $kernel" >>package/DEBIAN/control
    package_publish stable
}

# republish FILE: with a later version.
republish() {
    rm -rf package
    dpkg-deb --raw-extract "$1" package
    sed -i -e 's/^Version: .*/&+again/' -e 's/ systemd (= / systemd (>= /' package/DEBIAN/control
    package_publish stable
}

# withdraw PATTERN
withdraw() {
    find "$(mirror)/test/pool" -name "$1" -delete
    repository_sign
}

# copy_from_debian PATH
copy_from_debian() {
    "$host_curl" -fsSL --retry 3 --create-dirs --output "$(mirror)/$1" "http://deb.debian.org/$1"
}
