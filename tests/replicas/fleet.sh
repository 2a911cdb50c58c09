# Five machines in three zones, and `lb`, which takes no replicas. Needs root.
# shellcheck shell=bash

source tests/tutorial/machines.sh
names=(lb web-{1..5})
repository=$PWD

machine_prepare() { echo 'nameserver 127.0.0.1' >"$1/etc/resolv.conf"; }

# fleet_start FOLDER BINARIES [DEBIAN PACKAGE]...: ends in FOLDER/work.
fleet_start() {
    local token number zones=(c a b)
    machines_start "$@"
    mkdir "$1/work" && cd "$1/work" || return
    token=$(swell fleet init --name shop --peer lb --json </dev/null | json 'it["token"]')
    ssh lb "sed -i '1i metrics = \"127.0.0.1:9746\"' /etc/groundswell/agent.toml"
    quietly ssh lb swell join "$token" --labels zone=c
    for number in {1..5}; do quietly ssh "web-$number" swell join "$token" --labels "zone=${zones[number % 3]}"; done
    quietly swell fleet admit --all --agent ssh://lb
    quietly swell fleet enrol lb --labels reserved=lb
}

# write_web REPLICAS TEXT
write_web() {
    mkdir -p web
    cp "$repository/agent/tests/e2e/deploy/server.py" web/
    printf %s "$2" >web/text
    printf '%s\n' "name = 'web'" "user = 'swell-web'" "run = ['python3', 'server.py']" "live.http = '/'" "replicas = $1" \
        "ports.http = { address = 8080, opened_by = 'proxy' }" >web/component.toml
}

# holders COMPONENT: the machines on which a process of it runs.
holders() {
    local name
    for name in "${names[@]}"; do
        [ ! -f "$top/$name/pid" ] || [ -z "$(ssh "$name" systemctl list-units --no-legend --state=running "'swell-$1[-@.]*'")" ] || echo "$name"
    done | xargs
}

# settled COMPONENT COUNT: so many replicas are ready, and there are no others.
settled() {
    [ "$(swell status --json | json "[(one['state'], one['is_silent']) for group in it['node']['placement']['groups']
        if group['component'] == '$1' for one in group['replicas']] == [('ready', False)] * $2")" = True ]
}

link() { machine_run "$top/lb" ip link set "$1" "$2"; }
cut_power() { link "$1" down && kill -KILL "$(_machine_init "$top/$1")" && machine_stop "$top/$1"; }
now() { date +%s.%N; }
since() { python3 -c "print(f'{$(now) - $1:.1f} s')"; }

# load_start CLIENTS URL...: each sends one request after the other, and never retries.
load_start() {
    nsenter --target "$(_machine_init "$top/lb")" --net --mount /usr/bin/python3 - "$@" \
        <"$repository/tests/containers/load.py" >"$top/load.txt" &
    load=$!
}

# Fails if a request has.
load_stop() {
    kill "$load"
    wait "$load" || fail "under load: $(<"$top/load.txt")"
    cat "$top/load.txt"
}
