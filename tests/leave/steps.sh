# Run by tests/leave/run inside its container. The arguments name the functions to run.
set -Eeuo pipefail
source "$(dirname "$0")/../harness/all.sh"
name_failing_lines

config=/etc/groundswell/agent.toml data=/var/lib/groundswell
export SWELL_SOCKET=$data/agent.sock

# Everything that an agent could leave behind.
describe_machine() {
    systemctl list-units --all --plain --no-legend '*swell*' 'own*' | awk '$3 != "inactive" { print $1, $3 }'
    cat /etc/passwd /etc/group /etc/resolv.conf
    ps -e -o state=,user:20=,comm= | awk '$1 != "Z" && $3 ~ /swell|python|exe|sleep|busybox/ { print $2, $3 }' | sort
    ss --no-header --listening --numeric --tcp --udp | awk '{ print $1, $5 }' | sort
    ip -brief address
    nft list tables
    # The tools for users keep backups, whose names end in a dash. One that this test kills leaves its lock, with its pid.
    find /etc /var/lib /var/tmp /srv /home /dev/shm /tmp -path /var/lib/systemd -prune -o ! -name '*-' -print |
        grep -Ev 'systemd-private|^/etc/(passwd|group|g?shadow|sub[ug]id)\.[0-9]+$' | sort
    find /run -path '*swell*' -print | sort
}

# is_as FILE [PATTERN OF LINES THAT MAY DIFFER]
is_as() { diff <(grep -Ev "${2:-^$}" "$1") <(describe_machine | grep -Ev "${2:-^$}"); }

# found FOLDER [OPTION OF swell join]...: makes a fleet of this one machine, and stays in its folder.
found() {
    mkdir -p "/test/$1" && cd "/test/$1"
    write_plan 1
    quietly swell join "$(found_fleet)" "${@:2}"
    eventually admitted 1
}

# write_proxied NAME PORT [LINE OF ITS DEFINITION]...: it serves its state, and adds a line to that at each start.
write_proxied() {
    mkdir -p "$1"
    # shellcheck disable=SC2016
    printf '%s\n' '#!/bin/sh' 'cd "$STATE_DIRECTORY" && echo started >>index.html' \
        'exec python3 -m http.server --bind 127.0.0.1 "$PORT"' | install /dev/stdin "$1/serve"
    local unsaved='disposable_state = true'
    if [[ $* == *'[state]'* ]]; then unsaved=; fi
    printf '%s\n' "name = '$1'" "$unsaved" "run = ['./serve']" "ports.http = { address = $2, opened_by = 'proxy', from = 'everyone' }" \
        "${@:3}" >"$1/component.toml"
}

# run_agent COMMAND...: in the background, as a supervisor without systemd would.
run_agent() {
    setsid "$@" </dev/null &>>/test/agents.log &
    disown
    eventually swell status
}

kill_agent() {
    local agent
    agent=$(swell status --json | json 'it["pid"]')
    kill -KILL "$(ps -o ppid= -p "$agent" | tr -d ' ')" "$agent"
}

never_joined() {
    step "a machine that never joined"
    # These are the operator's, although they look like an agent's.
    useradd --system --shell /usr/sbin/nologin swell-mine
    useradd --create-home alice
    printf '[Service]\nType=exec\nExecStart=sleep infinity\n[Install]\nWantedBy=multi-user.target\n' >/etc/systemd/system/own.service
    quietly systemctl enable --now own
    describe_machine >/test/clean
    says "in no fleet" swell leave
    says "in no fleet" swell leave --purge --yes
    says "there is no /srv/none.toml" swell leave --config /srv/none.toml
    refuses "only root" runuser -u alice -- swell leave --yes
    is_as /test/clean
}

keeping_data() {
    step "join, and run a service of each kind"
    mkdir /etc/groundswell
    { echo 'dns = "system"' && swell default-config; } >$config
    cat >>$config <<'END'
[allow]
root = false
[[component]]
name = "inner"
runner = "agent"
[[component]]
name = "front"
allow = { root = true, units = ["own.service"] }
[[maintenance]]
name = "sweep"
run = ["/bin/true"]
every = "1 week"
END
    found first
    mkdir site && printf 'name = "site"\nkind = "config"\n' >site/component.toml
    quietly swell secret set db --generate
    quietly swell config publish --wait
    write_proxied web 8080 "user = 'swell-web'" "config = ['site']" "secrets = ['db']" "[state]"
    write_proxied pool 8081 "user = 'swell-mine'" "replicas = 1"
    write_proxied inner 8082 "user = 'swell-inner'" "config = ['site']" "secrets = ['db']"
    for name in web pool inner; do quietly deploy $name; done
    release socket 1.0.0 8083 "user = 'swell-socket'"
    mkdir front && printf 'name = "front"\nunit = "own.service"\n' >front/component.toml
    quietly deploy front
    for port in 8080 8081 8082; do eventually serves 127.0.0.1:$port started; done
    eventually serves 127.0.0.1:8083 1.0.0
    eventually getent hosts pool.swell.internal
    says swell-job:sweep.timer systemctl list-timers
    local own
    own=$(systemctl show --property MainPID own)

    step "without a terminal or a yes, nothing changes"
    refuses "no terminal" swell leave --purge
    refuses "not confirmed" script --quiet --return --command 'swell leave' /dev/null
    serves 127.0.0.1:8080 started
    quietly swell status

    step "leaving keeps only the data"
    says "swell fleet retire web-1" swell leave --yes
    echo "$said"
    [[ $said == *"your unit own.service"* && $(systemctl show --property MainPID own) == "$own" ]]
    is_as /test/clean "^$data|^/etc/groundswell"
    [[ ! -e $data/firewall.json && ! -e $data/firewall.nft ]]
    grep -q started $data/state/web/index.html
    [ -z "$(find $data -nouser -o -nogroup)" ]
    says "has left its fleet" swell leave
    refuses "swell join TOKEN" swell agent --config $config
}

after_reboot() {
    step "nothing comes back after a reboot"
    is_as /test/clean "^$data|^/etc/groundswell"
    refuses "no token" swell join

    step "joining the same fleet again, as a new machine"
    cd /test/first
    local old
    old=$(swell leave --json | json 'it["machine"]')
    says "joins with a new key" swell join "$(new_token)"
    eventually admitted 2
    quietly swell fleet retire "$old" --accept lost-data
    write_proxied web 8080 "user = 'swell-web'"
    quietly deploy web
    serves 127.0.0.1:8080 $'started\nstarted'
    quietly swell leave --yes
    is_as /test/clean "^$data|^/etc/groundswell"
}

beside_another_agent() {
    step "a second agent, whose service has the same name and user"
    local other=/srv/other/agent.toml
    mkdir /test/other && cd /test/other
    write_plan 1
    write_proxied web 9080 "user = 'swell-web'"
    quietly swell join "$(found_fleet)" --config $other --listen 127.0.0.1:7001
    SWELL_SOCKET=/srv/other/data/agent.sock
    quietly systemd-run --unit other swell agent --config $other
    eventually admitted 1
    quietly deploy web
    SWELL_SOCKET=$data/agent.sock

    step "joining another fleet finds the state"
    found second
    write_proxied web 8080 "user = 'swell-web'"
    write_proxied inner 8082 "user = 'swell-inner'"
    for name in web inner; do quietly deploy $name; done
    serves 127.0.0.1:8082 $'started\nstarted'

    step "after a crash, and with interruptions"
    kill_agent
    for seconds in 0.05 0.1 0.2 0.3 0.4; do
        (timeout --signal KILL $seconds swell leave --yes || true) &>/dev/null
    done
    says "the user swell-web, since" swell leave --purge --yes
    serves 127.0.0.1:9080 started
    [[ ! -e $data && $(<$config) == "dns = \"system\""$'\n'"$(swell default-config)" ]]
    rm -r /etc/groundswell

    step "an agent in a unit of the operator's, and then stopped"
    refuses "systemctl disable --now other.service" swell leave --yes --config $other
    systemctl stop other
    touch /srv/other/data/notes.txt
    refuses "did not make: notes.txt" swell leave --purge --yes --config $other
    rm /srv/other/data/notes.txt
    serves 127.0.0.1:9080 started
    # Its units are named after another spelling of this path.
    quietly swell leave --purge --yes --config /srv/other/../other/agent.toml
    rmdir /srv/other
    is_as /test/clean
}

after_deleting_by_hand() {
    step "a machine whose data and configuration were deleted while its service ran"
    describe_machine >/test/clean
    found third
    write_proxied web 8080 "user = 'swell-web'"
    quietly deploy web
    quietly systemctl disable --now groundswell
    rm -r $data /etc/groundswell
    says '"the users swell-web"' swell leave --yes --json
    is_as /test/clean
}

with_shared_storage() {
    step "a data folder that has other uses, and a volume inside a service's state"
    describe_machine >/test/clean
    found shared
    write_proxied web 8080 "user = 'swell-web'"
    quietly deploy web
    touch $data/photos
    refuses "did not make: photos" swell leave --purge --yes
    rm $data/photos
    mkdir /test/volume $data/state/web/uploads
    install --owner swell-web /dev/null /test/volume/file
    mount --bind /test/volume $data/state/web/uploads
    refuses "another file system is mounted" swell leave --purge --yes
    says "userdel swell-web" swell leave --yes
    [ "$(stat --format %U /test/volume/file)" = swell-web ]
    umount $data/state/web/uploads
    quietly swell leave --purge --yes
    [ -e /test/volume/file ]
    is_as /test/clean
}

without_root() {
    local own=/home/alice/agent.toml alice=(setpriv --reuid alice --regid alice --init-groups) ending
    SWELL_SOCKET=/home/alice/data/agent.sock
    for ending in true kill_agent; do
        step "an agent without root or systemd, after $ending"
        mkdir "/test/alice-$ending" && cd "/test/alice-$ending"
        write_plan 1
        quietly "${alice[@]}" swell join "$(found_fleet)" --config $own --listen 127.0.0.1:7002
        run_agent "${alice[@]}" swell agent --config $own
        eventually admitted 1
        mkdir site && printf 'name = "site"\nkind = "config"\n' >site/component.toml
        quietly swell secret set db --generate
        quietly swell config publish --wait
        write_proxied web 8080 "user = 'swell-web'" "config = ['site']" "secrets = ['db']"
        quietly deploy web
        quietly "${alice[@]}" sh -c 'cd /home/alice/data/state/web && mkdir -p closed/inside && chmod 500 closed'
        $ending
        serves 127.0.0.1:8080 started
        refuses "as another user" swell leave --yes --config $own
        quietly "${alice[@]}" swell leave --purge --yes --config $own
        is_as /test/clean
    done
}

as_stranger() { runuser -u alice -- curl --silent --show-error --max-time 5 127.0.0.1:8090; }

closing_a_unit() {
    step "a policy for a unit that starts by itself, with the data in another folder"
    printf '%s\n' '[Unit]' 'After=network.target' '[Service]' 'ExecStart=python3 -m http.server 8090 --directory /mnt' \
        '[Install]' 'WantedBy=multi-user.target' >/etc/systemd/system/store.service
    quietly systemctl enable --now store
    mkdir -p /etc/groundswell
    swell default-config | sed "s|$data|/srv/data|" >$config
    printf '%s\n' '[[component]]' 'name = "store"' 'allow = { root = true, units = ["store.service"] }' >>$config
    SWELL_SOCKET=/srv/data/agent.sock
    found closed
    mkdir store
    printf '%s\n' 'name = "store"' 'unit = "store.service"' 'ports.http = { address = 8090, from = [] }' 'ready.tcp = true' \
        >store/component.toml
    quietly deploy store
    quietly systemctl disable groundswell
}

closed_without_the_agent() {
    step "it holds from boot on, and goes with leaving"
    eventually curl --fail 127.0.0.1:8090
    refuses "connect" as_stranger
    says "the network policies" swell leave --purge --yes
    quietly as_stranger
    [[ ! -e /srv/data && -z $(nft list tables) ]]
}

describe_engine() {
    docker ps --all --quiet
    docker images --format '{{.Repository}}'
    docker network ls --format '{{.Name}}'
    nft list tables | grep swell || true
}

with_containers() {
    step "a Compose project with a network and a link, beside the operator's own container"
    eventually docker version
    tar --create --directory /usr bin/busybox | docker import - mine >/dev/null
    quietly docker run --detach --network none mine busybox sleep 1000
    describe_engine >/test/engine
    found first --allow containers
    mkdir shop
    cat >shop/compose.yaml <<'END'
services:
  front:
    image: mine
    command: busybox httpd -f -p 8080 -h /bin
    init: true
    ports: ["8080:8080"]
    x-swell: { from: everyone }
    depends_on: [store]
  store:
    image: mine
    command: busybox httpd -f -p 8080
    init: true
    volumes: ["data:/data"]
volumes:
  data:
END
    write_plan 5
    quietly deploy shop
    says "table ip swell-" describe_engine

    step "leaving takes them away"
    says "containers, images and networks" swell leave --purge --yes
    describe_engine | diff /test/engine -
    [[ ! -e $data && -z $(systemctl list-units --no-legend 'swell*') ]]
}

for part; do "$part"; done
