# Run by tests/packages/check in new network and mount namespaces, with the binaries' folder and one to work in.
# Three containers become a fleet: one from Compose, one with the image's own command, one with the chart's arguments.
set -euo pipefail
source "$(dirname "$0")/../harness/all.sh"
binaries=$1 work=$2 deploy=$PWD/deploy name=swell-test-$$
cd "$work"
export PATH=$binaries:$PATH SWELL_IMAGE=localhost/$name SWELL_DATA=$work/data SWELL_SOCKET=$work/data/agent.sock
SWELL_TOKEN=$(found_fleet)
export SWELL_TOKEN

compose() { podman-compose --in-pod false --project-name "$name" --file "$deploy/compose.yaml" --file "$work/more.yaml" "$@"; }
clean_up() {
    local status=$? container
    for container in "$name"{_agent_1,-plain,-chart}; do
        [ $status = 0 ] || { podman logs --tail 15 "$container" && podman exec "$container" swell status; } || true
        podman rm --force --time 0 --volumes "$container" &>/dev/null || true
    done
    podman rmi "$SWELL_IMAGE" &>/dev/null || true
}
trap clean_up EXIT

mkdir context data node token
cp "$binaries/swell" /etc/ssl/certs/ca-certificates.crt context/
quietly podman build --layers=false --timestamp 0 --tag "$SWELL_IMAGE" --file "$deploy/Containerfile" context
podman image inspect --format '{{.Size}} bytes: the image' "$SWELL_IMAGE"
mapfile -t libraries < <(ldd context/swell 2>/dev/null | grep -o '/[^ ]*' | sed 's/.*/&:&:ro/')
[ ${#libraries[@]} = 0 ] || echo "note: this swell is not static, so its libraries are mounted into the containers"
(IFS=, && echo "services: { agent: { volumes: [${libraries[*]}] } }" >more.yaml)

set_up_own_network
add_bridge $$ lan 192.0.2.1
ip route add default dev lan
# start NAME ADDRESS ARGUMENT-OF-PODMAN...
start() {
    add_namespace "$1"
    plug "$1" "$2" $$ lan "$1"
    at "$1" ip route add default dev eth0
    quietly podman run --detach --name "$name-$1" --network "ns:/run/netns/$namespace_prefix$1" "${libraries[@]/#/--volume=}" "${@:3}"
}

quietly compose up --detach
start plain 192.0.2.2 --env SWELL_TOKEN "$SWELL_IMAGE"
echo "$SWELL_TOKEN" >token/token
# shellcheck disable=SC2016
mapfile -t arguments < <(helm template shop "$deploy/helm/groundswell" --namespace default \
    --set 'image=any,components={web},labels.zone=a,labels.ring=b' |
    sed -n '/ args:/,/ env:/{ s/"//g; s/$(NODE_NAME)/ip-192-0-2-3.eu-central-1.compute.internal/; s/^ *- //p }')
start chart 192.0.2.3 --add-host=swell-shop.default.svc:192.0.2.{3,1} --volume "$work/node:/var/lib/groundswell" \
    --volume "$work/token:/etc/groundswell:ro" "$SWELL_IMAGE" "${arguments[@]}"

step "three containers join, and one runs a service"
eventually podman exec "$name-chart" swell status
eventually admitted 3
podman cp "$name-plain:/etc/ssl/certs/ca-certificates.crt" authorities.crt
cmp authorities.crt context/ca-certificates.crt
quietly podman healthcheck run "${name}_agent_1"
write_plan 1
release web 1.0.0 8080
eventually serves 192.0.2.3:8080 1.0.0

step "they stop in order, and come back as themselves"
sha256sum {data,node}/identity.key >keys
quietly podman stop "$name-chart"
[ "$(podman wait "$name-chart")" = 0 ] || fail "SIGTERM did not end the agent in order"
quietly podman start "$name-chart"
eventually serves 192.0.2.3:8080 1.0.0
quietly compose down
quietly compose up --detach
eventually swell status
quietly sha256sum --check keys
