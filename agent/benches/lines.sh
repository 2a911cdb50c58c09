#!/usr/bin/env bash
# Time from publishing to running over a line of a given rate, by delta, by chunks, and as the agent chooses.
# Needs root, iproute2 and jq. All traffic stays in network namespaces of its own.
#
#   SWELL=target/release/swell agent/benches/lines.sh OLD_TREE NEW_TREE
#
# RATES: Mbit/s of the publisher's uplink. WAYS: which to measure. MACHINES: receivers. PUBLISH: options for publishing.
set -euo pipefail
[ $# = 2 ] || { sed -n '2,7s/^# \?//p' "$0" >&2; exit 2; }
[ $$ = 1 ] || exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
swell=$(realpath "${SWELL:?name the swell binary}") old=$(realpath "$1") new=$(realpath "$2") last=${MACHINES:-1}
. "$(dirname "$0")/common.sh"
work=$(mktemp -d)
trap 'kill -KILL -1; rm -rf "$work"' EXIT
cd "$work"

# The publisher, machine 0, is here. The receivers share the other end of its line.
unshare --net sleep infinity &
far=(nsenter --net --target $!)
disown
wait_for test ! /proc/$!/ns/net -ef /proc/self/ns/net
ip link add near type veth peer name far netns $!
ip address add 10.0.0.1/24 dev near && ip link set near up
"${far[@]}" sh -c 'ip address add 10.0.0.2/24 dev far && ip link set far up && ip link set lo up'

"$swell" fleet init --name lines --json >/dev/null
for m in $(seq 0 "$last"); do
    "$swell" fleet enrol "$("$swell" identity --data "id$m" --json | jq -r .node)" >/dev/null
done
peer=$("$swell" identity --data id0 --json | jq -r .peer)
printf 'ladder = [{ permille = 1000 }]\ntrial_s = 1\nbake_s = 0\nstage_s = 900\n' >plan.toml
build() {
    "$swell" release build --component web --release-version "$1" --out "$1" --plan plan.toml --delta-seconds 900 "${@:2}"
    "$swell" release sign "$1" --key fleet/keys/release.key
} >/dev/null
build first --tree "$old"
build chunks --tree "$new" --sequence 2
[ "${WAYS:-}" = chunks ] || build delta --tree "$new" --from first
ln -s delta chosen

# Starts all agents, with this value for `metered`.
start() {
    agents=()
    for m in $(seq 0 "$last"); do
        printf 'data = "m%s"\nfleet = "fleet/fleet.bundle"\nlisten = ["/ip4/10.0.0.%s/udp/%s/quic-v1"]\n' \
            "$m" $((m ? 2 : 1)) $((7000 + m)) >"$m.toml"
        printf 'bootstrap = ["/ip4/10.0.0.1/udp/7000/quic-v1/p2p/%s"]\n[transfer]\nmetered = %s\n' "$peer" "$1" >>"$m.toml"
        printf '[[component]]\nname = "web"\n' >>"$m.toml"
        if [ "$m" = 0 ]; then there=(); else there=("${far[@]}"); fi
        "${there[@]}" "$swell" agent --config "$m.toml" &>"$m.log" &
        agents+=($!)
    done
    for m in $(seq 0 "$last"); do wait_for status "$m" ".node.signing == \"yes\" and .counters.links == $last"; done
}
stop() { kill -KILL "${agents[@]}"; wait "${agents[@]}" || true; } 2>/dev/null

for rate in ${RATES:-1 10 100 1000}; do
    for way in ${WAYS:-delta chunks chosen}; do
        # Agents start anew after the old version, which comes at full speed, so that none has measured the line.
        for m in $(seq 0 "$last"); do rm -rf "m$m" && cp -a "id$m" "m$m"; done
        start false
        "$swell" release publish first --socket m0/agent.sock >/dev/null
        for m in $(seq 0 "$last"); do wait_for status "$m" '.node.rollouts[0].my_stage == "confirmed"'; done
        stop
        start "$([ "$way" = delta ] && echo true || echo false)"
        tc qdisc add dev near root tbf rate "${rate}mbit" burst $((16000 + rate * 500)) latency 200ms
        before=$(readlink m1/components/web/active) began=${EPOCHREALTIME/[.,]/}
        # shellcheck disable=SC2086
        "$swell" release publish "$way" --socket m0/agent.sock ${PUBLISH:-} >/dev/null
        "$swell" rollout promote web --to all --yes --socket m0/agent.sock >/dev/null
        for m in $(seq "$last"); do wait_for has_switched "$m" "$before"; done
        tenths=$(((${EPOCHREALTIME/[.,]/} - began) / 100000))
        printf '%5s Mbit/s  %-6s %4d.%d s %10s bytes sent  %s\n' "$rate" "$way" $((tenths / 10)) $((tenths % 10)) \
            "$(status 0 .counters.uploaded_bytes)" "$(status 1 '.swarm.choices[0] | "\(.method): \(.why)"')"
        tc qdisc del dev near root
        stop
    done
done
