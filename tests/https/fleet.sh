# Three machines in the folder $top, and a desk with Pebble and the balancer that all names lead to. None has a way out.

names=(desk web-1 web-2 web-3)
# Those that should be serving.
fronts=(web-1 web-2 web-3)
desk_address=10.9.0.1
authority=https://pebble.test:14000/dir
# A certificate is renewed after two minutes, and a busy machine has the third for that.
lifetime_s=180
# The process that asks the fronts in the background, if there is one.
watcher=''

fleet_start() {
    local name
    engines_start_or_skip "${fronts[@]}"
    for name in "${names[@]}"; do echo "$desk_address shop.test blog.test pebble.test" >>"$top/$name/root/etc/hosts"; done
    pebble_start
    join_all --allow containers
}

fleet_resume() { engines_resume restart; }

stop_jobs() { [ -z "$watcher" ] || kill "$watcher"; }

# desk_unit NAME COMMAND...
desk_unit() { quietly machine_run "$top/desk" systemd-run --unit "$1" --working-directory "$PWD" "${@:2}"; }

# Leaves the root of Pebble's own address in pebble/ca.pem, and that of what it issues in root.pem and with Chromium.
pebble_start() {
    local request=(openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes)
    mkdir -p pebble browser/.pki/nssdb
    cp "$(command -v pebble)" "$here/balancer.py" pebble/
    quietly "${request[@]}" -subj /CN=ca -keyout pebble/ca.key -out pebble/ca.pem
    quietly "${request[@]}" -subj /CN=pebble -keyout pebble/api.key -out pebble/api.pem -CA pebble/ca.pem -CAkey pebble/ca.key \
        -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:pebble.test
    cat >pebble/config.json <<END
{ "pebble": { "listenAddress": ":14000", "managementListenAddress": ":15000", "httpPort": 80,
  "certificate": "pebble/api.pem", "privateKey": "pebble/api.key", "certificateValidityPeriod": $lifetime_s } }
END
    desk_unit balancer python3 pebble/balancer.py "${fronts[@]}"
    # Three rejected nonces in a row fail an order, and the next one comes a minute later, when the certificate has expired.
    # With Pebble's default of 5 %, that happens in one run of some dozens.
    desk_unit pebble env PEBBLE_VA_NOSLEEP=1 PEBBLE_AUTHZREUSE=0 PEBBLE_WFE_NONCEREJECT=1 \
        pebble/pebble -config pebble/config.json
    eventually curl -fsS --cacert pebble/ca.pem --output root.pem https://pebble.test:15000/roots/0
    quietly certutil -d sql:browser/.pki/nssdb -N --empty-password
    quietly certutil -d sql:browser/.pki/nssdb -A -t C,, -n pebble -i root.pem
}

# log_of MACHINE UNIT: each line begins with its time in Unix seconds.
log_of() { ssh "$1" journalctl --quiet --output short-unix --unit "$2"; }

pebble_count() { log_of desk pebble | grep -c "$1" || true; }

# Fails if a name was ordered before its renewal was due. Each order has a challenge with a URL of its own.
no_early_order_since() {
    log_of desk pebble | awk -v since="$1" -v due=$((lifetime_s * 2 / 3 - 5)) '
        /Attempting to validate/ && !seen[$NF]++ {
            split($NF, url, "/")
            gap = $1 - last[url[3]]
            last[url[3]] = $1
            count++
            if ($1 >= since && gap < due) { print url[3] " was ordered again after " gap " s"; early++ }
        }
        END { exit early || !count }' || fail "Pebble's log does not show one order for each renewal"
}

last_orderer() {
    local name
    for name in "${fronts[@]}"; do
        log_of "$name" groundswell | awk -v name="$name" '/Got a certificate for shop.test/ { print $1, name }'
    done | sort -n | tail -n 1 | cut -d ' ' -f 2 | grep .
}

# ask MACHINE URL [OPTION OF curl]...
ask() { curl -fsS --max-time 20 --cacert root.pem --connect-to "::$1:" "${@:2}"; }

# all_say TEXT URL [OPTION OF curl]...
all_say() {
    local name
    for name in "${fronts[@]}"; do says "$1" ask "$name" "${@:2}"; done
}

# Prints the serial number of the certificate of shop.test, if all fronts have the same.
common_serial() {
    local name serial first=''
    for name in "${fronts[@]}"; do
        serial=$(ask "$name" https://shop.test/ --output /dev/null --write-out '%{certs}' | openssl x509 -noout -serial) || return
        [ "$serial" = "${first:=$serial}" ] || fail "$name has another certificate than ${fronts[0]}"
    done
    echo "$first"
}

# browse URL: prints the page once its scripts have run.
browse() {
    HOME=$PWD/browser at "$(first_init)" timeout 120 chromium --headless --no-sandbox \
        --incognito --disable-gpu --no-first-run --disable-background-networking --disable-component-update --no-proxy-server \
        --host-resolver-rules="MAP *.test $desk_address, MAP * ~NOTFOUND" --virtual-time-budget=10000 --dump-dom "$1" 2>browser/log
}

# Each front gets two clients, which go straight to it, since the balancer would hide a refusal. No front repeats a POST.
clients_start() {
    local name urls=()
    for name in "${fronts[@]}"; do urls+=("https://$name/api/orders"); done
    load_start $((2 * ${#fronts[@]})) --host shop.test --root "$PWD/root.pem" --post tea --expect '^/orders under /api' \
        --timeout 30 "${urls[@]}"
    eventually clients_saw_renewals 0
}

clients_saw_renewals() { [ "$(grep -c '^certificate' "$load_log")" -gt "$1" ]; }

print_evidence() {
    local name
    timeout 30 swell status --agent "ssh://${fronts[0]}"
    for name in "${fronts[@]}"; do ssh "$name" journalctl --quiet --lines 15 --identifier swell --identifier swell-_front; done
    log_of desk pebble | tail -n 15
}
