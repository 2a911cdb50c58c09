# What a script prints, how it ends, and checks of a command's output.

step() { printf '== %s (%ss)\n' "$1" "$SECONDS"; }

fail() {
    printf 'error: %s\n' "$1" >&2
    exit 1
}

# skip WHY: ends the script with the code by which .ci/run and .ci/nightly know a check that could not run.
skip() {
    echo "SKIPPED: $1"
    exit 77
}

# need PROGRAM...
need() {
    local tool
    for tool; do command -v "$tool" >/dev/null || skip "$tool is missing: see deploy/README.md"; done
}

# A bare `[ … ]` would end the script without a word.
name_failing_lines() { trap 'echo "error: line $LINENO: $BASH_COMMAND" >&2' ERR; }

# quietly COMMAND...: shows its output only if it fails. This and the next three leave the output in $said.
quietly() { said=$("$@" 2>&1 </dev/null) || fail "$* failed: $said"; }

# says TEXT COMMAND...
says() {
    quietly "${@:2}"
    [[ $said == *"$1"* ]] || fail "${*:2} did not say '$1': $said"
}

# refuses TEXT COMMAND...
refuses() {
    if said=$("${@:2}" 2>&1 </dev/null); then fail "${*:2} succeeded: $said"; fi
    [[ $said == *"$1"* ]] || fail "${*:2} did not say '$1': $said"
}

# exits CODE COMMAND...: also shows its output.
exits() {
    local code=0
    said=$("${@:2}" 2>&1 </dev/null) || code=$?
    echo "$said"
    [ "$code" = "$1" ] || fail "${*:2} has exited with $code, and not $1"
}

# has_said TEXT
has_said() { [[ $said == *"$1"* ]] || fail "it did not say '$1': $said"; }

# json EXPRESSION: evaluates Python, with the standard input as `it`.
json() { python3 -c "import json, sys; it = json.load(sys.stdin); print($1)"; }
