# Clients of the services under test. None of them retries.

# This is the process of load.py, while there is one.
load=''

# serves HOST:PORT TEXT
serves() { [[ $(curl --noproxy '*' --fail --silent --show-error --max-time 20 "http://$1/") == *"$2"* ]]; }

# load_start CLIENTS [OPTION OF load.py]... URL...: they run on the first of several machines, or else beside the script.
# Their report goes to the file $load_log.
load_start() {
    local enter=(env --chdir "$harness/..")
    if [ -n "$top" ]; then
        machine_add_harness "$top/${names[0]}"
        enter=(nsenter --target "$(first_init)" --net --mount)
    fi
    load_log=${top:-$PWD}/load.txt
    : >"$load_log"
    "${enter[@]}" /usr/bin/python3 -Bu -m harness.load "$@" >>"$load_log" &
    load=$!
}

# Fails if a request has, or if none was sent.
load_stop() {
    _load_end || fail "under load: $(tail -n 30 "$load_log")"
    tail -n 1 "$load_log"
}

# This is for a time in which requests may fail.
load_stop_with_failures() {
    _load_end || [ $? = 3 ] || fail "the clients have broken down"
    tail -n 1 "$load_log"
}

_load_end() {
    local clients=$load
    load=''
    kill "$clients" && wait "$clients"
}

free_port() { python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'; }
