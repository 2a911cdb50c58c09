# Small images from Debian's packages. They have the official ones' variables, users, volumes and stop signals.

# What each image has of Debian, besides the libraries that those programs need.
declare -A image_paths=(
    [postgres]='usr/lib/postgresql/17/bin/@(postgres|initdb|psql|pgbench|pg_@(amcheck|controldata|dump|isready|restore|waldump))
        usr/lib/postgresql/17/lib/@(amcheck|dict_snowball|plpgsql).so usr/share/postgresql/17 usr/share/zoneinfo usr/bin/locale'
    [mariadb]='usr/sbin/mariadbd usr/bin/mariadb?(-admin|-check|-install-db) usr/bin/my_print_defaults usr/share/mariadb'
    [redis]='usr/bin/redis-@(server|cli|check-aof|check-rdb)'
    [notes]='usr/bin/sqlite3'
    [web]='usr/lib/postgresql/17/bin/psql'
)
image_cache=$machine_cache/data-images-$(cksum <"$here/images.sh" | cut -d ' ' -f 1)

# Only the first call needs the network.
images_download() {
    machine_download trixie
    (flock 9 && images_pack) 9>"$machine_cache/data-images.lock"
}

images_pack() {
    local partial=$image_cache.partial package name
    [ ! -d "$image_cache" ] || return 0
    rm -rf --one-file-system "$partial"
    mkdir "$partial"
    debian_root "$partial/root"
    debian_download "$partial/root" "$partial/debs" busybox-static postgresql-17 mariadb-server redis-server sqlite3
    rm -f "$partial"/debs/{libllvm,libz3,libperl,perl,locales}*
    for package in "$partial"/debs/*; do dpkg-deb --extract "$package" "$partial/root"; done
    for name in "${!image_paths[@]}"; do
        chroot "$partial/root" bash -e -O extglob -s "${image_paths[$name]}" >"$partial/$name.tar" <<'END'
paths=$(echo $1 usr/bin/{busybox,setpriv} usr/lib/locale/C.utf8)
libraries=$(ldd $paths 2>/dev/null | grep -o '[[:space:]]/[^ ]*' | sed -E 's|^./(usr/)?|usr/|')
printf '%s\n' bin lib* $paths $libraries $(realpath --relative-to / $libraries) | sort -u | tar --create --files-from -
END
    done
    rm -rf --one-file-system "${partial:?}"/{root,debs}
    mv "$partial" "$image_cache"
}

# image_push NAME:TAG [STAGE]: builds that stage of images/Dockerfile, or else NAME, at the desk, for its registry.
image_push() {
    local name=${1%:*}
    docker image inspect "debian-$name" &>/dev/null || docker import - "debian-$name" <"$image_cache/$name.tar" >/dev/null
    cp -a "$here/images" .
    quietly docker build --build-arg "ROOT=debian-$name" --target "${2:-$name}" --tag "$registry/$1" images
    quietly docker push "$registry/$1"
}
