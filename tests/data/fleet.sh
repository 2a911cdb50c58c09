# Two machines in the folder $top, and a desk with a registry and SeaweedFS. None has a way out.

members=(web-1 web-2)
names=(desk "${members[@]}")
storage=http://10.9.0.1:8333
export AWS_ACCESS_KEY_ID=shop AWS_SECRET_ACCESS_KEY=secret-of-the-test
unset AWS_SESSION_TOKEN
pause_s=2

fleet_start() {
    local name
    engines_start_or_skip "${members[@]}"
    rm -f "$top"/*/root/{,var/cache/apt/archives/}*.deb "$top"/*/root/var/cache/apt/*.bin
    for name in "${members[@]}"; do
        machine_stop "$top/$name"
        tar -C "$top/$name/root" --numeric-owner --exclude 'var/log/journal/*' -cf "$top/$name/new.tar" etc root srv var
    done
    log_in
    write_plan 2
}

fleet_resume() { engines_resume try-restart; }

stop_jobs() { rm -f "$top/work/writing"; }

# The stage says what the machines have, so that a later run can go on with it.
set_stage() { echo "$1" >"$top/stage"; }
has_stage() { grep -qsxE "$1" "$top/stage"; }

# destroy MACHINE: leaves it off, with a newly installed system.
destroy() {
    if machine_lives "$top/$1"; then cut_power "$1"; fi
    rm -rf --one-file-system "${top:?}/$1"/root/{etc,root,srv,var}
    tar -C "$top/$1/root" --numeric-owner -xf "$top/$1/new.tar"
    : >"$top/$1/root/etc/machine-id"
}

renew_machines() {
    local name
    for name in "${members[@]}"; do destroy "$name"; done
    for name in "${members[@]}"; do reboot "$name"; done
}

new_fleet() {
    set_stage empty
    storage_remove
    renew_machines
    rm -rf fleet
    join_all --allow containers
}

# deploy_to_db FOLDER [OPTION]...: that class is web-1's.
deploy_to_db() { timeout --foreground 900 swell deploy "$1" --yes --class db "${@:2}" </dev/null; }

# inside CONTAINER COMMAND...: on web-1.
inside() { machine_run "$top/web-1" docker exec --interactive "$@"; }

# life_of CONTAINER: prints something else after each restart.
life_of() { machine_run "$top/web-1" docker inspect --format '{{.Id}} {{.State.StartedAt}}' "$1"; }

# scheduled_since COMPONENT UNIX_MS: prints the id of the newest scheduled snapshot on web-1, if it is later.
scheduled_since() {
    ssh web-1 swell snapshot list "$1" --json |
        json "max((s['id'] for s in it['snapshots'] if s['reason'] == 'scheduled' and s['unix_ms'] > $2), default='')" | grep .
}

# copied_since COMPONENT UNIX_MS: prints the time of the newest copy, if it is later.
copied_since() {
    ssh web-2 swell snapshot copies --json |
        json "max((c['unix_ms'] for c in it['copies'] if c['component'] == '$1' and c['unix_ms'] > $2), default='')" | grep .
}

# client_start URL PAUSE_S: adds to the file `answers`.
client_start() {
    client_began_ms=$(now_ms)
    load_start 1 --pause "$2" --timeout 10 --answers "$PWD/answers" "$1"
    eventually is_answered_since "$client_began_ms"
}

is_answered_since() { [ "$(tail -n 1 answers | cut -d ' ' -f 1)" -gt "$1" ]; }

# Waits for one more answer, so that a pause has an end. Leaves the longest time between two answers in $pause_ms.
client_stop() {
    eventually is_answered_since "$(now_ms)"
    load_stop_with_failures >/dev/null
    pause_ms=$(awk -v since="$client_began_ms" '
        $1 > since { if (last && $2 - last > longest) longest = $2 - last; last = $2 }
        END { print longest + 0 }' answers)
}

# s3 MACHINE PATH [OPTION OF curl]...
s3() {
    machine_run "$top/$1" curl -fsS --max-time 20 --aws-sigv4 aws:amz:us-east-1:s3 \
        --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" "$storage/$2" "${@:3}"
}

storage_remove() {
    ssh desk 'systemctl stop weed; systemctl reset-failed weed' 2>/dev/null || true
    rm -rf weed
}

# Starts it anew, with the bucket `backups`.
storage_start() {
    storage_remove
    mkdir -p weed/data
    cp "$(command -v weed)" weed/
    cat >weed/keys.json <<END
{ "identities": [{ "name": "shop", "actions": ["Admin", "Read", "Write", "List"],
  "credentials": [{ "accessKey": "$AWS_ACCESS_KEY_ID", "secretKey": "$AWS_SECRET_ACCESS_KEY" }] }] }
END
    quietly ssh desk systemd-run --unit weed --property KillSignal=SIGKILL --working-directory "$PWD/weed" "$PWD/weed/weed" \
        server -dir data -ip 10.9.0.1 -master.telemetry=false -master.volumeSizeLimitMB 1000 -volume.max 30 \
        -volume.minFreeSpace 200MiB -s3 -s3.config keys.json
    within 180 s3 desk backups --request PUT
    within 180 s3 web-2 backups/probe --request PUT --header 'Content-Type: text/plain' --data reached
    says reached s3 web-1 backups/probe
}

print_evidence() {
    local name
    for name in "${members[@]}"; do
        echo "-- $name; its whole log is $top/$name.log"
        machine_lives "$top/$name" || continue
        ssh "$name" journalctl --quiet >"$top/$name.log"
        ssh "$name" 'for words in status "snapshot list" "snapshot copies"; do timeout 30 swell $words; done'
        ssh "$name" "timeout 30 docker ps --all --format '{{.Names}}: {{.Status}}'"
        ssh "$name" 'grep -s . /var/lib/groundswell/takeovers/*.json' | cut -c -600
        ssh "$name" "journalctl --quiet --lines 15 --unit 'swell-*'; journalctl --quiet --unit groundswell | grep -v 'can be reached' | tail -n 20"
    done
}
