# Five members in the folder $top that can reboot, and `lb`, which has HAProxy and their only repository.

source "$repository/tests/replicas/fleet.sh"

members=("${names[@]:1}")
host_curl=$(command -v curl)
pause_s=3
allow_engines
engine_units=(containerd.service docker.socket docker.service)

machine_prepare() {
    local name unit
    for unit in "${engine_units[@]}"; do ln -sf /dev/null "$1/etc/systemd/system/$unit"; done
    echo 'nameserver 127.0.0.1' >"$1/etc/resolv.conf"
    echo 'Acquire::Languages "none";' >"$1/etc/apt/apt.conf.d/90test"
    printf 'deb [signed-by=/etc/apt/test.gpg] http://lb:8000/test %s main\n' stable stable-security >"$1/etc/apt/sources.list"
    if [ "$2" != lb ]; then
        ln -sf /dev/null "$1/etc/systemd/system/haproxy.service"
        return
    fi
    # It repeats no request, so a machine that stops too early shows.
    cat >"$1/etc/haproxy/haproxy.cfg" <<'END'
listen stats
    mode http
    bind :8404
    stats uri /
listen shop
    mode http
    bind :80
    retries 0
    timeout connect 10s
    timeout client 60s
    timeout server 60s
    timeout check 10s
    http-request set-header Host shop.test
    option httpchk
    http-check send meth GET uri / ver HTTP/1.1 hdr Host 10.9.0.1
END
    for name in "${members[@]}"; do echo "    server $name $name:80 check"; done >>"$1/etc/haproxy/haproxy.cfg"
}

# firmware MACHINE: boots it whenever it has gone down, unless it has the file /no-boot.
firmware() {
    local init
    while [ -e "$top/has-power" ]; do
        while init=$(machine_init "$top/$1"); do
            sleep 3
            # A shutdown stops every process for a moment. nsenter then stops itself, and the machine cannot end.
            pkill --signal CONT --runstates T --full "^nsenter --target $init " || true
        done
        machine_stop "$top/$1"
        sleep 2
        if [ -e "$top/has-power" ] && [ ! -e "$top/$1/root/no-boot" ]; then boot "$1" || true; fi
    done
}

fleet_start() {
    local name token
    machines_start haproxy docker.io docker-cli busybox-static
    repository_create
    token=$(found_fleet --peer web-1 --peer web-2)
    for name in "${members[@]}"; do
        firmware "$name" &>/dev/null &
        quietly ssh "$name" 'apt-get update && apt-get install --yes libgreeting tool && systemctl enable --now greeter'
        join_machine "$name" "$token" --allow upgrades
    done
    admit_all web-1
    deploy_services
    printf '%s\n' 'trial_s = 10' 'bake_s = 0' 'stage_s = 90' >quick.toml
}

fleet_resume() {
    has_newer_program || return 0
    # A machine may be off.
    machines_update systemctl kill --kill-who=main --signal=HUP groundswell || true
    within 120 has_healthy_fronts 5
}

print_evidence() { swell status --all; }

# A site on each machine, a worker with one replica, and a database with failover.
deploy_services() {
    local name
    for name in shop worker db; do
        mkdir "$name"
        printf '%s\n' "name = '$name'" "user = 'swell-$name'" >"$name/component.toml"
    done
    cp "$here/shop.py" shop/
    printf '%s\n' "run = ['python3', 'shop.py']" "host = 'shop.test'" "https.authority = 'load_balancer'" \
        "trusted_proxies = ['10.9.0.1/32']" >>shop/component.toml
    printf '%s\n' "run = ['sleep', '9d']" "replicas = 1" >>worker/component.toml
    printf '%s\n' "run = ['sleep', '9d']" "state.failover = { after = '1m', lose_at_most = '5m' }" >>db/component.toml
    write_plan 2
    # Just after their admission, the agents do not know each other's versions.
    within 60 swell deploy shop --dry-run --plan plan.toml
    quietly deploy shop --everywhere
    for name in worker db; do quietly deploy "$name"; done
    within 120 has_healthy_fronts 5
}

status_has() { swell status --json | grep -F "$1"; }
status_lacks() { swell status --json | (! grep -F "$1"); }
balancer() { curl -sS 'http://lb:8404/;csv' | grep '^shop,web-'; }
has_healthy_fronts() { [ "$(balancer | grep -c ',UP,')" = "$1" ]; }
requests_to() { balancer | awk -F, -v name="$1" '$2 == name { print $8 }'; }
boot_ids() { for name in "${members[@]}"; do ssh "$name" cat /proc/sys/kernel/random/boot_id; done; }

# Prints a machine that has neither the database nor the agent that commands talk to.
spare_machine() { if [ "$(holders db)" = web-3 ]; then echo web-2; else echo web-3; fi; }

# having PACKAGE VERSION: prints the machines on which that is installed, even if they are off.
having() {
    local name
    for name in "${members[@]}"; do
        # shellcheck disable=SC2016
        [ "$(dpkg-query --admindir "$top/$name/root/var/lib/dpkg" -Wf '${Version}' "$1")" != "$2" ] || echo "$name"
    done | xargs
}

# is_on MACHINES PACKAGE VERSION
is_on() { [ "$(having "$2" "$3")" = "$1" ] || { echo "$2 $3 is on '$(having "$2" "$3")', and not on '$1'" && false; }; }

# upgrade [OPTION]...: at a quicker pace than the default.
upgrade() { swell fleet upgrade --yes --plan quick.toml --drain 10s "$@"; }

# Gives every machine all packages, so that the next step finds nothing pending.
catch_up_by_hand() {
    local name
    for name in "${members[@]}"; do
        within 60 ssh "$name" 'apt-get update && apt-get upgrade --yes -o Dpkg::Options::=--force-confold'
        quietly ssh "$name" systemctl try-restart greeter
    done
}
