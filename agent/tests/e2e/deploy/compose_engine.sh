#!/bin/sh -e
# Stands in for a Docker in which Compose runs the container `old`. The agent's own containers are left to `engine`.
PATH=/usr/bin:/bin
cd "$(dirname "$0")/../old"
case $* in
"compose config --help") echo --format ;;
compose*) cat ../shop/compose.yaml ;;
"image inspect -- app"*) echo '[{ "Id": "app" }]' ;;
save*)
    tar -cf layer.tar -T /dev/null
    printf '{ "os": "linux", "architecture": "%s", "config": { "Cmd": ["app"] }, "rootfs": { "diff_ids": ["sha256:%s"] } }' \
        "$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')" "$(sha256sum layer.tar | cut -c-64)" >config.json
    echo '[{ "Config": "config.json", "RepoTags": ["app.invalid/app:1"], "Layers": ["layer.tar"] }]' >manifest.json
    tar -cf "$3" manifest.json config.json layer.tar ;;
"ps --all --quiet") echo old ;;
"volume ls --quiet" | cp*) ;;
"container inspect old") cat <<END ;;
[{ "Id": "old", "Image": "older", "Name": "/shop-db-1", "State": { "Running": $(cat running) },
   "HostConfig": { "RestartPolicy": { "Name": "$(cat restart)" } },
   "Config": { "Image": "app.invalid/app:1",
               "Labels": { "com.docker.compose.config-hash": "1", "com.docker.compose.project": "shop",
                           "com.docker.compose.service": "db" } },
   "Mounts": [{ "Type": "volume", "Name": "shop_data", "Source": "$PWD/data", "Destination": "/data", "RW": true }] }]
END
"image inspect older") echo '[{ "RepoDigests": ["app@sha256:16"], "RootFS": { "Layers": ["sha256:0"] } }]' ;;
"diff old") printf 'C /app\nA /app/notes.txt\n' ;;
"update "*" old") printf %s "${2#--restart=}" >restart ;;
"start old") printf true >running ;;
"stop old")
    # Like a database, it writes while it ends.
    if grep -q true running; then printf ' flushed' >>data/rows; fi
    printf false >running
    while [ -e is-slow ]; do sleep 0.05; done ;;
"create --name=swell-shop-web"*) [ ! -e web-fails ] && exec ../bin/engine "$@" ;;
"start "*swell-shop-seed*) echo ran >>seeded ;;
load* | image* | tag* | rmi*) exec flock . ../bin/engine "$@" ;;
*) exec ../bin/engine "$@" ;;
esac
