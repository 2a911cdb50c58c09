# Network namespaces, and the bridges and cables between them. Needs root.
# A NETWORK is a name that add_namespace was given, or the id of a process in it. The script's own is $$.

# Names are shared with the whole host. A script whose namespaces outlast it sets a prefix that it can find again.
namespace_prefix=swell-$$-

# enter_namespaces ARGUMENT OF THE SCRIPT...: starts the script again in a network of its own, unless that has happened.
# Its processes, mounts and namespaces then end with it.
enter_namespaces() {
    [ $$ = 1 ] || exec unshare --net --mount-proc --pid --kill-child "$0" "$@"
    set_up_own_network
}

# This is for a script that already has network and mount namespaces of its own.
set_up_own_network() {
    mount --mkdir -t tmpfs none /run/netns
    ip link set lo up
}

# add_namespace NAME
add_namespace() {
    ip netns add "$namespace_prefix$1"
    at "$1" ip link set lo up
}

# at NETWORK COMMAND...
at() {
    if _is_process "$1"; then
        nsenter --target "$1" --net "${@:2}"
    else
        ip netns exec "$namespace_prefix$1" "${@:2}"
    fi
}

# add_bridge NETWORK BRIDGE [ADDRESS]...
add_bridge() {
    local address
    at "$1" ip link add "$2" up type bridge
    for address in "${@:3}"; do at "$1" ip address add "$address/24" dev "$2"; done
}

# plug NETWORK ADDRESS OTHER_NETWORK BRIDGE CABLE [OPTION OF eth0]...: gives the first network an eth0. Its other end is
# named CABLE, and replaces an earlier one. With an empty BRIDGE, that end is on none.
plug() {
    local network=$1
    _is_process "$network" || network=$namespace_prefix$network
    at "$3" ip link delete "$5" 2>/dev/null || true
    at "$3" ip link add "$5" up ${4:+master "$4"} type veth peer name eth0 "${@:6}" netns "$network"
    at "$1" sh -ec "ip link set lo up; ip address add $2/24 dev eth0; ip link set eth0 up"
}

# processes_in NAME
processes_in() { ip netns pids "$namespace_prefix$1"; }

# kill_all_in NAME
kill_all_in() { processes_in "$1" | xargs --no-run-if-empty kill -KILL 2>/dev/null || true; }

remove_namespaces() {
    local file
    for file in "/run/netns/$namespace_prefix"*; do
        [ -e "$file" ] || continue
        kill_all_in "${file#"/run/netns/$namespace_prefix"}"
        ip netns delete "${file##*/}"
    done
}

_is_process() { [[ $1 =~ ^[0-9]+$ ]]; }
