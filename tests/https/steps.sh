# The steps of tests/https/run. Only `load` has a plan of its own.

# define COMPONENT HOST LINE...
define() {
    printf '%s\n' "name = '$1'" "user = 'swell-$1'" "host = '$2'" "${@:3}" \
        "https.authority = '$authority'" "https.authority_ca = '''$(<pebble/ca.pem)'''" >"$1/component.toml"
}

with_times() {
    local line
    while IFS= read -r line; do echo "$EPOCHREALTIME $line"; done
}

step_site() {
    local began=$EPOCHREALTIME
    mkdir -p site/public/assets
    echo '<!doctype html><title>the shop</title><body><script src="/assets/index-B4xQ9aZk.js"></script>' >site/public/index.html
    cat >site/public/assets/index-B4xQ9aZk.js <<'END'
const protocol = performance.getEntriesByType("navigation")[0].nextHopProtocol;
fetch("/api/cart").then(answer => answer.text()).then(text => document.body.append(`${location} by ${protocol}: ${text}`));
END
    define site shop.test "serve = 'public'" "fallback = 'index.html'"

    # The fronts start with the first wave, so they may serve before the release is done.
    { within 600 all_say "the shop" https://shop.test/ && echo "$EPOCHREALTIME $(pebble_count 'Added order')" >served.txt; } &
    watcher=$!
    swell deploy site --yes | with_times | tee deployed.txt | cut -d ' ' -f 2-
    grep -q 'serves  https://shop.test$' deployed.txt || fail "it does not end with the address"
    wait "$watcher"
    watcher=''

    local served orders
    read -r served orders <served.txt
    awk -v began="$began" -v served="$served" -v orders="$orders" '$2 == "done" { ended = $1 } END {
        if (!ended) exit
        printf "all serve HTTPS after %.1f s, %+.1f s from the release being done; orders: %d\n", served - began, served - ended, orders
        exit served - ended > 15
    }' deployed.txt || fail "that is over 15 s"
    all_say "308 https://shop.test/a?b" "http://shop.test/a?b" --write-out '%{http_code} %{redirect_url}'
    eventually says "served by 3 ingresses" swell status --all
    says swell-_front ssh web-2 ps -o user:20= "$(front_of web-2)"
}

front_of() { ssh "$1" pgrep --full "'^[^ ]+ front /'"; }

# deploy_api [OPTION]...
deploy_api() {
    local version=$EPOCHSECONDS
    echo "$version" >api/version
    says "serves  https://shop.test/api" swell deploy api --yes --release-version "$version" "$@"
    eventually all_say "version $version" https://shop.test/api/
}

step_api() {
    mkdir -p api
    cp "$here/api.py" api/
    define api shop.test/api "run = ['python3', 'api.py']" "replicas = 2" "ready = { http = '/', within = '60s' }"
    deploy_api
    # One of the fronts has no replica.
    all_say "/cart under /api for $desk_address by https" https://shop.test/api/cart \
        -H 'X-Forwarded-For: 192.0.2.1' -H 'X-Forwarded-Proto: http' -H 'X-Forwarded-Prefix: /other'
}

step_compose() {
    mkdir -p blog
    cp "$top/desk/root/usr/bin/busybox" blog/
    printf '#!/bin/sh\necho Content-Type: text/plain\necho\nwget -q -O - http://store:8080/\n' | install /dev/stdin blog/posts
    cat >blog/Dockerfile <<'END'
FROM scratch
COPY busybox /bin/
COPY posts /www/cgi-bin/
RUN ["/bin/busybox", "sh", "-c", "busybox --install /bin && echo a stored post >/www/index.html"]
USER 1000
EXPOSE 8080
STOPSIGNAL SIGUSR1
CMD ["sh", "-c", "trap exit USR1; httpd -f -p 8080 -h /www & wait"]
END
    cat >blog/compose.yaml <<END
name: blog
services:
  web:
    build: .
    depends_on: [store]
    x-swell:
      host: blog.test
      https:
        authority: $authority
        authority_ca: |
$(sed 's/^/          /' pebble/ca.pem)
  store:
    build: .
END
    says "serves  https://blog.test" swell deploy blog --yes
    touch has-blog
    eventually all_serve
}

all_serve() {
    all_say "the shop" https://shop.test/
    all_say "under /api" https://shop.test/api/
    [ ! -e has-blog ] || all_say "a stored post" https://blog.test/cgi-bin/posts
}

step_browser() {
    # That takes the redirect, the fallback, a hashed script and the other application.
    says "https://shop.test/orders/7 by h2: /cart under /api" browse http://shop.test/orders/7
    [ ! -e has-blog ] || says "a stored post" browse https://blog.test/cgi-bin/posts
}

until_all_well() {
    eventually all_serve
    eventually common_serial
    step_browser
}

step_renewal() {
    clients_start
    within "$lifetime_s" clients_saw_renewals 1
    until_all_well
    load_stop
}

step_reboot() {
    reboot web-2
    local began=$SECONDS
    eventually all_serve
    echo "web-2 serves everything $((SECONDS - began)) s after its boot"
    until_all_well
}

step_loss() {
    local lost
    lost=$(last_orderer) || fail "no machine says that it has ordered"
    mapfile -t fronts < <(printf '%s\n' "${fronts[@]}" | grep -vx "$lost")
    cut_power "$lost"
    eventually all_serve
    step_renewal
    echo "$lost is lost, and $(last_orderer) has renewed"

    boot "$lost"
    fronts=("${names[@]:1}")
    until_all_well
}

has_no_replica() { ! ssh "$1" pgrep --uid swell-api; }

drain_a_replica() {
    quietly ask "${fronts[$1 % 3]}" https://shop.test/api/
    local holder=${said##* }
    quietly swell fleet drain "$holder" --yes
    eventually has_no_replica "$holder"
    quietly swell fleet drain "$holder" --lift
}

update_agent() {
    local name version=agent-$EPOCHSECONDS
    local -A old_front
    for name in "${fronts[@]}"; do old_front[$name]=$(front_of "$name"); done
    mkdir -p agent
    cp "$top/swell" agent/swell
    # Bytes after its end make it another program.
    echo "$version" >>agent/swell
    printf '%s\n' 'waves = ["1", "2"]' 'trial = "10 s"' 'bake = "0 s"' >agent-plan.toml
    publish swell "$version" --tree agent --plan agent-plan.toml
    # The agent that is asked restarts too.
    within 600 swell rollout wait swell
    for name in "${fronts[@]}"; do eventually ssh "$name" test ! -e "/proc/${old_front[$name]}"; done
}

step_load() {
    local round
    write_plan 3 'judge = 1' 'whole_waves = true'
    clients_start
    for ((round = 1; round <= rounds; round++)); do
        for _ in {1..10}; do deploy_api --plan plan.toml; done
        drain_a_replica "$round"
        step "round $round, at $(date -u +%T): $(grep -c '^failed' "$load_log") requests have failed"
    done
    update_agent
    within $((rounds * lifetime_s)) clients_saw_renewals "$rounds"
    echo "$((10 * rounds)) updates, $rounds drains and an update of the agent:"
    load_stop
}

# has_new_keys ACCOUNTS SERIAL
has_new_keys() {
    local serial
    [ "$(pebble_count 'accounts in memory')" -gt "$1" ] || fail "there is no new account"
    serial=$(common_serial) || return
    [ "$serial" != "$2" ]
}

step_leave() {
    local accounts serial left
    quietly swell fleet drain web-3 --yes
    quietly ssh web-3 swell leave --purge --yes
    fronts=(web-1 web-2)
    left=$(ssh web-3 "ss -Hltn 'sport = 80 or sport = 443'; getent passwd swell-_front; getent group swell-_front
        find /etc/systemd /run /dev/shm /var/lib -name '*_front*' -o -path '/var/lib/groundswell/*'; true")
    [ -z "$left" ] || fail "web-3 still has: $left"

    accounts=$(pebble_count 'accounts in memory')
    eventually common_serial
    serial=$said
    quietly swell fleet retire web-3 --yes
    within 60 has_new_keys "$accounts" "$serial"
    until_all_well
}
