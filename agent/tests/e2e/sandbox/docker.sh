#!/bin/sh -e
# Stands in for docker. A container is a file, so like a real one it outlives its client.
PATH=/usr/bin:/bin
cd "$(dirname "$0")"
mkdir -p containers places
touch images
echo "$*$FROM_RELEASE" >>calls
for last; do :; done
untag() { sed -i "\| $1\$|d" images; }
tag() { untag "$2"; echo "sha256:$1 $2" >>images; }
# It is replaced at once, since another call may be reading it.
describe() { echo "$2" >"description.$$" && mv "description.$$" "containers/$1"; }
complain() { echo "$1" >&2 && exit 1; }
[ ! -e is-down ] || complain "Cannot connect to the Docker daemon"
case $1 in
version) echo 3.4.4 ;;
images) cat images ;;
image) cat layers ;;
load)
    [ ! -e is-full ] || complain "write /var/lib/docker/tmp: no space left on device"
    rm -rf loaded && mkdir loaded && tar -xC loaded
    config=$(sed 's/.*"Config":"\([^"]*\)".*/\1/' loaded/manifest.json)
    grep -o '\[[^]]*\]' "loaded/$config" >>layers
    echo $(($(ls loaded/blobs/sha256 | wc -l) - 2)) >>layers-sent
    tag "${config##*/}" "$(sed 's/.*"RepoTags":\["\([^"]*\)".*/\1/' loaded/manifest.json)" ;;
network) ;;
tag) tag "$2" "$3" ;;
rmi) untag "$2" ;;
ps) for name in $(ls containers); do echo "$name $name |$(cat "places/$name" 2>/dev/null)"; done ;;
create)
    describe "${2#--name=}" '[{}]'
    for word; do
        case $word in
        --env-file=*) cp "${word#*=}" environment ;;
        --label=swell.place=*) echo "${word#*place=}" >"places/${2#--name=}" ;;
        esac
    done ;;
start)
    describe "$last" "[{ \"State\": { \"Running\": true, \"Pid\": $$ } }]"
    while grep -q true "containers/$last"; do sleep 0.05; done ;;
cp) tar -cC in-image "${3##*/}" ;;
container) cat "containers/$last" ;;
stop) describe "$last" '[{}]' ;;
rm) rm "containers/$last" ;;
*) exit 125 ;;
esac
