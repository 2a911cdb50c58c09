# Run by tests/install/run inside a fresh container, beside the release 1.
set -euo pipefail
source "$(dirname "$0")/../harness/all.sh"
name_failing_lines

url=http://127.0.0.1:8000/1
quietly systemd-run --same-dir python3 -B serve.py
eventually curl --fail $url/SHA256SUMS
# The operator's keys and caches belong on another computer.
export HOME=/test/operator
mkdir $HOME
cd $HOME

# These change on any machine on which a package is installed and purged, or a user is made and removed.
ordinary='^/(proc|sys|dev|test|var/log|var/cache/(apt|debconf|ldconfig)|run/(log|lock|systemd/(journal|units|ask-password-block)))(/|$)'
ordinary+='|^/etc/(passwd|group|shadow|gshadow|subuid|subgid)-$|^/var/lib/(dpkg/.*-old|apt/extended_states|apt/lists/auxfiles)$'

describe_machine() {
    systemctl list-units --all --plain --no-legend --type=service,socket,timer,path,slice,mount |
        awk '$3 != "inactive" || /swell/ { print "unit", $1, $3 }'
    systemctl list-unit-files --plain --no-legend | awk '{ print "unit file", $1, $2 }'
    cut -d: -f1 /etc/passwd | sed 's/^/user /'
    sed 's/^/group /' /etc/group
    # This test came in from outside, so its own processes are in no service.
    ps -e -o unit=,comm= | awk '$1 ~ /\.service$/ || /swell/ { print "process", $1, $2 }' | sort
    ss --no-header --listening --numeric --tcp --udp | awk '{ print "port", $1, $5 }' | sort
    nft list tables
    ip -oneline address | awk '{ print "address", $2, $4 }'
    find / -regextype posix-extended -regex "$ordinary" -prune -o -printf 'file %p %y %m %U\n' | sort
    find /etc -type f -regextype posix-extended ! -regex "$ordinary" -exec sha256sum {} + | sort --key 2
}
describe_machine >before
is_as_before() { describe_machine | diff before -; }

step "from install.sh to a served application"
says "swell join" sh -c "curl --fail --silent $url/install.sh | sh -s -- --from $url"
quietly swell join "$(found_fleet)"
eventually admitted 1
mkdir site
echo "Welcome to the shop" >site/index.html
quietly swell init site --name web
quietly swell deploy site --release-version 1 --yes
serves 127.0.0.1:8080 "Welcome to the shop"

step "the comparison sees what the fleet has added"
refuses "" is_as_before
for trace in "unit groundswell.service" "unit swell-web" "user swell-web" "process swell-web" "port tcp .*:8080" \
    "port udp .*:7946" "address lo 169.254.53.53" "file /var/lib/groundswell" ".*/etc/resolv.conf"; do
    grep -q "^> $trace" <<<"$said" || fail "it does not see $trace: $said"
done

step "leaving keeps the data"
quietly swell leave --yes
refuses "" serves 127.0.0.1:8080 "Welcome to the shop"
[ -s /var/lib/groundswell/identity.key ]

step "back to a clean machine"
quietly swell leave --purge --yes
quietly apt-get purge --yes groundswell
is_as_before || fail "the machine is not as it was"
