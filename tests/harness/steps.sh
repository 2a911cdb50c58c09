# A script's command line, its named steps, and machines that are kept from one run to the next.
# The script defines `usage`, which prints its help. It lists its steps in $steps, and has a function step_NAME for each.

steps=()
is_kept=false

misuse() {
    usage >&2
    exit 2
}

# read_arguments BINARIES [STEP]...: sets $binaries, and narrows $steps to those that are named.
# A script with other arguments replaces this.
read_arguments() {
    case ${1:-} in -h | --help) usage && exit ;; esac
    [ -x "${1:-}/swell" ] || misuse
    binaries=$(realpath "$1")
    read_steps "${@:2}"
}

# read_steps [STEP]...
read_steps() {
    local wanted
    for wanted; do [[ " ${steps[*]} " == *" $wanted "* ]] || misuse; done
    [ $# = 0 ] || steps=("$@")
}

take_steps() {
    local wanted
    for wanted in "${steps[@]}"; do
        step "$wanted"
        "step_${wanted//-/_}"
    done
    step passed
}

# read_command_line [--keep FOLDER] [OPTION VALUE]... BINARIES [STEP]...
# read_command_line --remove FOLDER: does so, and ends the script.
read_command_line() {
    local is_removed=false
    while [[ ${1:-} == -* ]]; do
        case $1 in -h | --help) usage && exit ;; esac
        [ -n "${2:-}" ] || misuse
        case $1 in
        --keep) is_kept=true top=$(realpath "$2") ;;
        --remove) is_removed=true top=$(realpath "$2") ;;
        *) read_option "$1" "$2" || misuse ;;
        esac
        shift 2
    done
    if $is_removed; then
        [ -d "$top/${names[0]}/root" ] || fail "$top has no machines of this script"
        machines_remove
        exit
    fi
    read_arguments "$@"
}

# read_option OPTION VALUE: a script with options of its own replaces this.
read_option() { false; }

# Calls the script's fleet_start, or its fleet_resume if the machines were kept. After a failure it calls print_evidence.
start_or_resume() {
    if [ -z "$top" ]; then
        top=$(mktemp -d)
    elif [ ! -e "$top/is-ready" ]; then
        mkdir -p "$top"
        [ -z "$(ls -A "$top")" ] || fail "name a new folder, or --remove one whose machines did not start"
    fi
    trap _finish EXIT
    if [ -e "$top/is-ready" ]; then
        machines_resume
        fleet_resume
        return
    fi
    fleet_start
    touch "$top/is-ready"
}

# A script replaces this to end the background jobs that must not go on beside kept machines.
stop_jobs() { :; }

_finish() {
    local code=$?
    set +e
    [ -z "$load" ] || kill "$load"
    stop_jobs
    [ $code = 0 ] || [ ! -e "$top/is-ready" ] || print_evidence
    if $is_kept; then
        echo "The machines keep running. For swell, ssh and curl: cd $top/work; PATH=$top/bin:\$PATH"
    else
        machines_remove
    fi
}
