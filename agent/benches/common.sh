# What the benchmarks in this directory share. They set `swell`, and keep machine N's data in the folder mN.

# Repeats a command until it succeeds, for up to PATIENCE seconds.
wait_for() {
    local end=$((SECONDS + ${PATIENCE:-900}))
    until "$@" &>/dev/null; do
        [ $SECONDS -lt $end ] || { echo "in vain: $*" >&2; exit 1; }
        sleep 0.05
    done
}
status() { "$swell" status --json --socket "m$1/agent.sock" | jq -er "$2"; }
has_switched() { [ "$(readlink "m$1/components/web/active")" != "$2" ]; }
