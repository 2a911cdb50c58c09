# Network namespaces for the tests of devices.
#   the bridge `net`, 10.70.0.0/24: hubs, the proxy, and the router of all sites
#   site N, 10.71.N.0/24: behind NAT. Site 9 reaches nothing but the proxy.

if [ "$(id -u)" != 0 ] || ! hash ip nft; then
    echo "error: this needs root, iproute2 and nftables" >&2
    exit 2
fi
enter_work_folder "$swell"
declare -A agents=()

add_ipv4_namespace() {
    add_namespace "$1"
    at "$1" sysctl -qw net.ipv6.conf.default.disable_ipv6=1
}

# subnet BRIDGE ADDRESS
subnet() {
    add_bridge router "$@"
    at router ip link set "$1" type bridge mcast_snooping 0
}

# machine NAME BRIDGE ADDRESS
machine() {
    add_ipv4_namespace "$1"
    plug "$1" "$3" router "$2" "to-$1"
    # Packets are counted as they would be on a real line.
    at "$1" ip link set eth0 gso_max_segs 1
    at "$1" ip route add default via "${3%.*}.254"
}

add_ipv4_namespace router
at router sysctl -qw net.ipv4.ip_forward=1
subnet net 10.70.0.254
for site in 1 2 3 9; do subnet site$site 10.71.$site.254; done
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

# join NAME TOKEN OPTION...
join() { join_folder "$1" "$@"; }

token() { new_token --machines 50 "$@"; }

# power_on NAME: the file NAME/program may name another build.
power_on() {
    # In the background, `at` would put a shell between the job and the agent.
    ip netns exec "$namespace_prefix$1" "$(cat "$1/program" 2>/dev/null || echo "$swell")" agent --config "$1/agent.toml" >>"$1/log" 2>&1 &
    agents[$1]=$!
}
shut_down() { kill "${agents[$1]}" && wait "${agents[$1]}"; }
power_off() { kill_all_in "$1"; wait "${agents[$1]}" 2>/dev/null || true; }

# found COUNT: a fleet of the hubs hub1 to hubCOUNT, which are not started yet.
found() {
    local number
    found_fleet >/dev/null
    for number in $(seq "$1"); do
        machine "hub$number" net "10.70.0.$number"
        join "hub$number" "$(token --peer 10.70.0.1)"
    done
}

# publish_web VERSION SCRIPT OPTION...: a release with 4 MB of data that do not change, by plan.toml.
publish_web() {
    [ -e data ] || head -c 4M /dev/urandom >data
    mkdir "v$1" && cp data "v$1/"
    printf '#!/bin/sh\n# %s\n%s\nexec sleep 100000\n' "$1" "$2" >"v$1/server" && chmod +x "v$1/server"
    printf 'run = ["./server"]\nuser = "root"\n' >"v$1/component.toml"
    local last=(--from "$(cat last 2>/dev/null)"); [ -e last ] || last=()
    SWELL_AGENT=$(socket_of hub1) publish web "$1" --tree "v$1" --plan plan.toml "${last[@]}" "${@:3}"
    echo "web-$1.release" >last
}

# Both ways, with IP headers and without Ethernet's.
line_bytes() { at "$1" cat /proc/net/dev | awk -F'[: ]+' '/eth0/ { print $3 + $11 - 14 * ($4 + $12) }'; }
