# Waiting for a command to succeed, and telling the time.

# A script whose questions are costly, or would disturb what it measures, sets a longer pause for `within`.
pause_s=0.5

# within SECONDS COMMAND...: leaves its output in $said.
within() { _repeat "$1" "$pause_s" "${@:2}"; }

# eventually COMMAND...: the same for two minutes.
eventually() { _repeat 120 0.3 "$@"; }

# _repeat SECONDS PAUSE COMMAND...
_repeat() {
    local deadline=$((SECONDS + $1))
    until said=$("${@:3}" 2>&1 </dev/null); do
        [ $SECONDS -lt $deadline ] || fail "waited $1 s in vain for ${*:3}: $said"
        sleep "$2"
    done
}

now() { date +%s.%N; }
now_ms() { date +%s%3N; }

# since TIME: takes what `now` has printed.
since() { python3 -c "print(f'{$(now) - $1:.1f} s')"; }
