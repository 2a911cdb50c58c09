#!/bin/sh -e
# Stands in for docker. A container is a file, so like a real one it outlives its client.
PATH=/usr/bin:/bin
cd "$(dirname "$0")"
mkdir -p containers
touch images
echo "$*$FROM_RELEASE" >>calls
for last; do :; done
untag() { sed -i "\| $1\$|d" images; }
tag() { untag "$2"; echo "sha256:$1 $2" >>images; }
case $1 in
images) cat images ;;
load) tag "$(tar -xOf "$last" ./id)" app:latest ;;
tag) tag "$2" "$3" ;;
rmi) untag "$2" ;;
ps) ls containers ;;
create)
    echo false >"containers/${2#--name=}"
    for word; do case $word in --env-file=*) cp "${word#*=}" environment ;; esac; done ;;
start)
    echo true >"containers/$last"
    while grep -q true "containers/$last"; do sleep 0.05; done ;;
container) cat "containers/$last" ;;
stop) echo false >"containers/$last" ;;
rm) rm "containers/$last" ;;
*) exit 125 ;;
esac
