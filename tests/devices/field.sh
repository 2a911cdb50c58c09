# Network namespaces for the tests of devices. Source it with $swell set.
#   the bridge `net`, 10.70.0.0/24: hubs, the proxy, and the router of all sites
#   site N, 10.71.N.0/24: behind NAT. Site 9 reaches nothing but the proxy.
# shellcheck shell=bash
fail() { printf 'error: %s\n' "$1" >&2; exit "${2:-1}"; }
[ "$(id -u)" = 0 ] || fail "this needs root" 2
hash ip nft || fail "install iproute2 and nftables" 2
work=$(mktemp -d /tmp/devices.XXXXXX) prefix=gsd$$-
chmod 755 "$work" && cd "$work" || exit 2
declare -A agents=()

remove_all() {
    local code=$? space
    disown -a
    for space in $(ip netns list | grep -o "^${prefix}[^ ]*"); do
        ip netns pids "$space" | xargs -r kill -KILL 2>/dev/null || true
        ip netns delete "$space"
    done
    if [ $code = 0 ]; then rm -rf "$work"; else echo "the logs are in $work" >&2; fi
}
trap remove_all EXIT

at() { ip netns exec "$prefix$1" "${@:2}"; }
space() { ip netns add "$prefix$1" && at "$1" ip link set lo up && at "$1" sysctl -qw net.ipv6.conf.default.disable_ipv6=1; }
bridge() { at router ip link add "$1" type bridge mcast_snooping 0 && at router ip address add "$2/24" dev "$1" && at router ip link set "$1" up; }

# machine NAME BRIDGE ADDRESS
machine() {
    space "$1"
    at router ip link add "to-$1" type veth peer name eth0 netns "$prefix$1"
    at router ip link set "to-$1" master "$2" up
    at "$1" ip address add "$3/24" dev eth0
    # Packets are counted as they would be on a real line.
    at "$1" ip link set eth0 gso_max_segs 1 up
    at "$1" ip route add default via "${3%.*}.254"
}

space router
at router sysctl -qw net.ipv4.ip_forward=1
bridge net 10.70.0.254
for site in 1 2 3 9; do bridge site$site 10.71.$site.254; done
at router nft -f - <<'END'
table ip field {
    chain leaving { type nat hook postrouting priority srcnat; ip saddr 10.71.0.0/16 oifname "net" masquerade; }
    chain passing {
        type filter hook forward priority filter;
        iifname "site9" oifname != "site9" ip daddr != 10.70.0.100 drop
        iifname "net" oifname "site*" ct state new drop
    }
}
END

sw() { "$swell" "${@:2}" --agent "$work/$1/data/agent.sock"; }
says() { sw "$1" status --all 2>&1 | grep -q -- "$2"; }

# await SECONDS COMMAND...
await() {
    local end=$((SECONDS + $1))
    until "${@:2}" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || fail "timed out: ${*:2}"
        sleep 0.5
    done
}

# join NAME TOKEN OPTION...: writes its files. NAME/program may name another build.
join() {
    mkdir -p "$1"
    at "$1" "$swell" join "$2" --config "$1/agent.toml" --name "$1" --component web --no-start "${@:3}" >/dev/null 2>&1
    echo "runner = 'agent'" >>"$1/agent.toml"
}

power_on() {
    ip netns exec "$prefix$1" "$(cat "$1/program" 2>/dev/null || echo "$swell")" agent --config "$1/agent.toml" >>"$1/log" 2>&1 &
    agents[$1]=$!
}
shut_down() { kill "${agents[$1]}" && wait "${agents[$1]}"; }
cut_power() { ip netns pids "$prefix$1" | xargs -r kill -KILL; wait "${agents[$1]}" 2>/dev/null || true; }

token() { "$swell" fleet token --machines 50 "$@" 2>/dev/null | cut -d' ' -f3; }
has_members() { sw hub1 fleet admit --all && [ "$("$swell" fleet show --json | grep -c '"elector"')" = "$1" ]; }

# found COUNT: a fleet of the hubs hub1 to hubCOUNT, which are not started yet.
found() {
    "$swell" fleet init --name field >/dev/null 2>&1
    local number
    for number in $(seq "$1"); do
        machine "hub$number" net "10.70.0.$number"
        join "hub$number" "$(token --peer 10.70.0.1)"
    done
}

# publish VERSION SCRIPT OPTION...: a release with 4 MB of data that do not change, by plan.toml.
publish() {
    [ -e data ] || head -c 4M /dev/urandom >data
    mkdir "v$1" && cp data "v$1/"
    printf '#!/bin/sh\n# %s\n%s\nexec sleep 100000\n' "$1" "$2" >"v$1/server" && chmod +x "v$1/server"
    echo 'run = ["./server"]' >"v$1/component.toml"
    local last=(--from "$(cat last 2>/dev/null)"); [ -e last ] || last=()
    sw hub1 release build --component web --release-version "$1" --tree "v$1" --plan plan.toml --out "$1.release" "${last[@]}" "${@:3}" >/dev/null
    "$swell" release sign "$1.release" >/dev/null
    sw hub1 release publish "$1.release" >/dev/null
    echo "$1.release" >last
}
has_confirmed() { sw "$1" status --all | grep -Eq "^web +$2 +- +[^ ]+ +$2 "; }

# Both ways, with IP headers and without Ethernet's.
line_bytes() { at "$1" cat /proc/net/dev | awk -F'[: ]+' '/eth0/ { print $3 + $11 - 14 * ($4 + $12) }'; }
