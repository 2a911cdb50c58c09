# Agents without systemd. Each has a folder under the working folder, with agent.toml, data and log.

# enter_work_folder SWELL: goes to a new folder, $work, and puts the program on the PATH as `swell`. When the script
# ends, so do its jobs and namespaces. The folder stays after a failure.
enter_work_folder() {
    work=$(mktemp -d)
    trap _leave_work_folder EXIT
    # Services may run as other users.
    chmod 755 "$work"
    mkdir "$work/bin"
    ln -s "$(realpath -e "$1")" "$work/bin/swell"
    export PATH=$work/bin:$PATH
    cd "$work" || exit
}

_leave_work_folder() {
    local code=$?
    set +e
    # The shell would report each job that is killed.
    {
        remove_namespaces
        jobs -p | xargs --no-run-if-empty kill
        wait
    } 2>/dev/null
    if [[ $code == 0 || $code == 77 ]]; then
        rm -rf "$work"
        return
    fi
    tail "$work"/*/log >&2 2>/dev/null
    echo "the logs are in $work" >&2
}

# join_folder NETWORK FOLDER TOKEN [OPTION OF swell join]...: writes the files of an agent that is named after its folder,
# and runs `web` itself. $joiner may name another program. Lines that are added to agent.toml belong to `web`.
join_folder() {
    local enter=(at "$1")
    [ "$1" != $$ ] || enter=()
    quietly "${enter[@]}" "${joiner:-swell}" join "$3" --config "$2/agent.toml" --name "${2##*/}" --component web --no-start "${@:4}"
    # Its service names root as its user, so that none is added to this host.
    sed -i 's/^allow.root = false/allow.root = true/' "$2/agent.toml"
    echo "runner = 'agent'" >>"$2/agent.toml"
}

# found_lone_agent LISTEN [LINE OF agent.toml]...: makes a fleet whose only agent has the working folder itself.
found_lone_agent() {
    found_fleet >/dev/null
    quietly swell fleet enrol "$(swell identity --data data --json | json 'it["node"]')"
    printf '%s\n' 'data = "data"' 'fleet = "fleet/fleet.bundle"' "listen = ['$1']" "${@:2}" >agent.toml
}

# socket_of FOLDER
socket_of() { echo "$work/$1/data/agent.sock"; }

# via FOLDER WORD OF swell...
via() { swell "${@:2}" --agent "$(socket_of "$1")"; }

# admitted_via FOLDER COUNT: admits whoever waits, and succeeds if the fleet then has so many members.
admitted_via() { via "$1" fleet admit --all && has_members "$2"; }

# shows FOLDER PATTERN: looks for it in that agent's whole status.
shows() { via "$1" status --all 2>&1 | grep -E -- "$2"; }

# shows_confirmed FOLDER COMPONENT VERSION
shows_confirmed() { shows "$1" "^$2 +$3 +- +[^ ]+ +$3 "; }
