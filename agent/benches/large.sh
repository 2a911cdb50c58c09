#!/usr/bin/env bash
# Time and disk space of one large file of generated weights, with default settings and a service with its own user.
# Needs root, iproute2, jq, python3, and swell-bench beside SWELL. All traffic stays in network namespaces of its own, and all files in $TMPDIR.
#
#   agent/benches/large.sh SWELL SIZE [ROW...]      SIZE as in 2G. Default: all rows.
#
#   copy    from `swell deploy` until two machines run it, beside `rsync --fsync` to both     disk: 3 x SIZE
#   swarm   the same for RECEIVERS (8) that each send MIB (16) MiB/s, beside aria2            RECEIVERS + 2
#   flag    a changed flag with the same weights, on AGENTS (2) machines                      AGENTS + 1
#   disk    space at rest and during an update to a fine-tune, on AGENTS machines             3 for one, 2.3 for each more
set -euo pipefail
[ $# -ge 2 ] || { sed -n '2,10s/^# \?//p' "$0" >&2; exit 2; }
[ $$ = 1 ] || exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
here=$(dirname "$(realpath "$0")")
. "$here/common.sh"
swell=$(realpath "$1")
size=$(numfmt --from=auto "$2")
shift 2
rows=" ${*:-copy swarm flag disk} "
for row in $rows; do
    [[ $row =~ ^(copy|swarm|flag|disk)$ ]] || { echo "there is no row $row" >&2; exit 2; }
done
PATIENCE=${PATIENCE:-7200}
processes=()
end_processes() {
    kill "${processes[@]}" 2>/dev/null || true
    wait
    processes=()
}
work=$(mktemp -d)
trap '[ $? = 0 ] || tail -n 5 "$work"/*.log >&2 || true; end_processes; rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
export XDG_CACHE_HOME=$work/cache XDG_CONFIG_HOME=$work/config
ip link set lo up
ip link add switch up type bridge

wants() { [[ $rows = *" $1 "* ]]; }
now() { echo "${EPOCHREALTIME/,/.}"; }
calculate() { awk "BEGIN { printf \"%.2f\", $1 }"; }
elapsed() { calculate "$(now) - $began"; }
on_all() { for m in $machines; do "$1" "$m" "${@:2}" || return; done; }
on_any() { for m in $machines; do "$1" "$m" "${@:2}" && return; done; }
has_built() { compgen -G "m$1/components/web/slots/[0-9a-f]*.tree"; }
is_confirmed() { has_switched "$1" "$before" && [ "m$1/components/web/anchor" -ef "m$1/components/web/active" ]; }
# Files come and go while `du` counts.
used() { du -sB1 "m$1" 2>/dev/null | cut -f1 || true; }
cpu_ms() { status "$1" .counters.cpu_ms; }
largest() { sort -n | tail -n 1; }

generate() {
    mkdir -p web
    rm -f web/model.gguf
    python3 "$here/../../delta/benches/tensors.py" web/model.gguf "$size" "$@"
    chmod 644 web/model.gguf
    sync web/model.gguf
    bytes=$(stat -c %s web/model.gguf)
}

# Starts a new fleet of $1 machines, each in a namespace of its own. $2 caps what each sends, in MiB/s.
start() {
    machines=$(seq "$1")
    "$swell" fleet init --name large --json >/dev/null
    for m in $machines; do
        "$swell" fleet enrol "$("$swell" identity --data "m$m" --json | jq -r .node)" >/dev/null
    done
    peer=$("$swell" identity --data m1 --json | jq -r .peer)
    for m in $machines; do
        unshare --net sleep infinity &
        processes+=($!)
        there=(nsenter --net --target $!)
        wait_for test ! /proc/$!/ns/net -ef /proc/self/ns/net
        ip link add "port$!" up master switch type veth peer name line netns $!
        "${there[@]}" sh -c "ip address add 10.0.0.$m/24 dev line && ip link set line up && ip link set lo up"
        [ $# = 1 ] || "${there[@]}" tc qdisc add dev line root tbf rate "$2mibps" burst 256k latency 50ms
        # A systemd outside these namespaces must not run the service.
        cat >"$m.toml" <<END
data = "m$m"
fleet = "fleet/fleet.bundle"
listen = ["/ip4/10.0.0.$m/udp/7000/quic-v1"]
bootstrap = ["/ip4/10.0.0.1/udp/7000/quic-v1/p2p/$peer"]
component = [{ name = "web", runner = "agent" }]
END
        "${there[@]}" "$swell" agent --config "$m.toml" &>"$m.log" &
        processes+=($!)
    done
    wait_for on_all status ".node.signing == \"yes\" and .counters.links == $1 - 1"
}

stop() {
    end_processes
    rm -rf m[0-9]* fleet cache config
}

# Publishes version $1, whose number is also its service's flag.
deploy() {
    printf 'name = "web"\nrun = ["sleep", "%sd"]\nuser = "nobody"\n' "$1" >web/component.toml
    before=$(readlink m1/components/web/active || true)
    began=$(now)
    "$swell" deploy web --release-version "$1" --yes --detach --socket m1/agent.sock &>deploy.log
    published=$(elapsed)
}

time_first_release() {
    deploy 1
    wait_for on_all has_built
    built=$(elapsed)
    wait_for on_all has_switched ""
    running=$(elapsed)
    printf '%-6s published after %s s, on all disks after %s s, running on all after %s s\n' "$1" "$published" "$built" "$running"
}

compare_with() {
    echo "       $1: $2 s; on all disks $(calculate "$built / $2") x, running $(calculate "$running / $2") x"
}

# Waits for the end of the rollout and for the clean-up that follows it, and notes what the fullest machine uses.
settle() {
    wait_for on_all is_confirmed
    local earlier=
    resting=unknown
    while [ "$resting" != "$earlier" ]; do
        earlier=$resting
        sleep 5
        resting=$(calculate "$(on_all used | largest) / $bytes")
    done
}

generate
echo "one file of $bytes bytes"

if wants copy; then
    start 2
    time_first_release copy
    stop
    began=$(now)
    printf 'm%s/\n' 1 2 | xargs -P 2 -n 1 rsync --fsync web/model.gguf
    compare_with "rsync --fsync to two local folders at once" "$(elapsed)"
    rm -r m1 m2
fi

if wants swarm; then
    start $((${RECEIVERS:=8} + 1)) "${MIB:=16}"
    time_first_release swarm
    echo "       CPU time of all agents since their start: $(on_all cpu_ms | awk '{ sum += $1 } END { print sum / 1000 }') s"
    stop
    compare_with "the bandwidth bound" "$(calculate "$bytes / $MIB / 2^20")"
    echo "       the transfer alone, without build, upload and trial:"
    "$swell-bench" transfer --against aria2 --runs 1 --scratch . \
        --case "${RECEIVERS}x$((bytes >> 10))KiB:cap=${MIB}MiB:publisher=${MIB}MiB"
fi

if wants flag || wants disk; then
    start "${AGENTS:-2}"
    time_first_release first
    settle
    echo "       at rest $resting x the model"
fi

if wants flag; then
    deploy 2
    wait_for on_any has_switched "$before"
    trial=$(elapsed)
    settle
    echo "flag   published after $published s, first trial after $trial s; at rest $resting x the model"
fi

if wants disk; then
    generate --tuned
    while sleep 0.5; do on_all used; done >samples &
    processes+=($!)
    deploy 3
    rm web/model.gguf
    wait_for on_all has_switched "$before"
    echo "disk   a fine-tune: published after $published s, running on all after $(elapsed) s"
    settle
    echo "       at the peak $(calculate "$(largest <samples) / $bytes") x the model; at rest $resting x, for two models"
fi
