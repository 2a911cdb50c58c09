# Measurements. A pause is the longest time between two answers to a client that asks again and again.

figure() { echo "figure: $1 (load $(cut -d ' ' -f 1 /proc/loadavg))"; }

# A shop that Compose has never run.
new_shop() {
    new_fleet
    shop_write
    sed -i 's/ { external: true }//; s|\./invoices:|invoices:|; $a\  invoices:' shop/compose.yaml
}

step_loss() {
    local shop_url=$shop_url first second arrived destroyed began served kept
    new_shop
    deploy_to_db shop
    quietly shop migrate
    shop_fill
    visits_start
    within 900 copied_since shop-db 0
    first=$said
    within 900 copied_since shop-db "$first"
    second=$said
    arrived=$(now_ms)
    within 900 copied_since shop-web "$client_began_ms"

    destroyed=$(now_ms)
    destroy web-1
    load_stop_with_failures >/dev/null
    began=$SECONDS
    swell fleet replace web-1 web-2 --yes --agent ssh://web-2
    shop_url=${shop_url/web-1/web-2}
    within 600 shop orders
    served=$((SECONDS - began))

    shop_compare_filling
    kept=$(shop visits-in-rows | tail -n 1)
    quietly lost_visits rows
    [[ -z $said || ${said%%$'\n'*} -gt $kept ]] || fail "visits from before the copy are missing: $said"
    ((kept > second - 30000)) || fail "it does not have the newest copy"
    shop_fill
    database_check web-2
    figure "serves elsewhere $served s after the command; $(((destroyed - kept) / 1000)) s of writes are lost"
    figure "a loss just before a copy arrives would cost $(((arrived - first) / 1000)) s"
    ((served <= 120 && arrived - first <= 900000)) || fail "the goal is 120 s, and at most 900 s of writes"
}

# The machines have no disks of their own, so this cuts the power before they fill this one's.
guard_disk() {
    local used limit=$((disk_gb * 1000))
    while sleep 10 && [ -e writing ]; do
        used=$(du -sx --block-size MB "$top" 2>/dev/null | tr -d MB | cut -f 1) || true
        if [ "$used" -gt $limit ]; then
            cut_power web-1
            fail "$top has $used MB, which is more than --disk allows"
        fi
    done
}

large_begin() {
    # The registry has the images.
    quietly docker system prune --all --force
    touch writing
    guard_disk &
    guard=$!
}

large_end() {
    figure "web-1 has $(du -sx --block-size MB "$top/web-1/root/var/lib/groundswell" | cut -f 1) in its data folder"
    rm writing
    wait "$guard"
    destroy web-1
}

# write_store NAME PORT [LINE]...: a new version each time.
write_store() {
    mkdir -p "$1"
    printf '%s\n' "name = '$1'" "image = '$registry/web:1'" "environment.VERSION = '$(now_ms)'" \
        "ports.http = { address = $2, inside = 8000, from = 'everyone' }" \
        "container.options = ['--label=store=$1']" "${@:3}" >"$1/component.toml"
}

# update_store NAME PORT [LINE]...
update_store() {
    write_store "$@"
    client_start "http://web-1:$2/" 0.05
    quietly deploy_to_db "$1" --plan plan.toml
    client_stop
}

# in_store SCRIPT [OPTION OF docker exec]...
in_store() {
    quietly inside --workdir /files/uploads "${@:2}" "$(ssh web-1 docker ps --quiet --filter label=store=files)" sh -ec "$1"
}

# Without a schedule the first update finds no snapshot to build on. Copies would share this machine's disk.
step_large_files() {
    local which without files=(files 8002 'container.volumes = ["files:/files/uploads"]' 'state = { every = "0s", copies = 0 }')
    new_fleet
    image_push web:1
    large_begin
    write_store bare 8001
    quietly deploy_to_db bare --plan plan.toml
    update_store bare 8001
    without=$pause_ms
    update_store bare 8001 'switch = "in_turn"'
    figure "without state an update pauses for $without ms, or $pause_ms ms if the old version stops first"

    write_store "${files[@]}"
    quietly deploy_to_db files --plan plan.toml
    in_store "for n in \$(seq $megabytes); do dd if=/dev/urandom of=\$n bs=1000000 count=1; done; sync -f ."
    for which in first second; do
        # It writes until its container stops, so these files change after any copy ahead.
        in_store "while :; do for n in \$(seq 20); do dd if=/dev/urandom of=\$n bs=1000000 count=1 conv=notrunc; done; sleep 1; done" --detach
        update_store "${files[@]}"
        figure "with $megabytes MB of files the $which update pauses for $pause_ms ms, which is $((pause_ms - without)) ms more"
    done
    ssh web-1 swell snapshot list files
    [ "$(ssh web-1 swell snapshot list files --json | json 'it["snapshots"][-1]["bytes"]')" -ge $((megabytes * 1000000)) ] ||
        fail "the snapshot lacks files"
    large_end
}

# write_schedule EVERY
write_schedule() {
    cat >shop/compose.override.yaml <<END
services:
  db:
    command: -c max_wal_size=128MB
    x-swell: { state: { every: $1, copies: 0 } }
END
}

update_database() {
    shop_set REVISION "$EPOCHSECONDS"
    visits_start 0.1
    quietly deploy_to_db shop --plan plan.toml
    client_stop
}

# It changes rows all over the large table, until its container stops.
bench_start() { quietly inside --detach shop-database pgbench -U shop --no-vacuum --rate 20 --time 1200 shop; }

step_large_rows() {
    local life which
    new_shop
    large_begin
    write_schedule 0s
    quietly deploy_to_db shop --plan plan.toml
    quietly shop migrate
    shop_fill
    update_database
    figure "with an empty PostgreSQL an update pauses for $pause_ms ms"

    # One unit of scale takes 15.7 MB.
    quietly inside shop-database pgbench -U shop --initialize --quiet --scale $(((megabytes * 10 + 156) / 157)) shop
    quietly inside shop-database psql -U shop --command checkpoint
    for which in first second; do
        bench_start
        [ $which = first ] || write_schedule 2m
        update_database
        figure "with $megabytes MB in PostgreSQL the $which update pauses for $pause_ms ms"
    done

    life=$(life_of shop-database)
    bench_start
    visits_start 0.1
    # Otherwise the table's files might not change before the snapshot.
    quietly inside --detach shop-database sh -c 'while sleep 5; do psql -U shop --command checkpoint; done'
    within 600 scheduled_since shop-db "$(now_ms)"
    client_stop
    figure "a scheduled snapshot under writes pauses it for $pause_ms ms"
    [ "$(life_of shop-database)" = "$life" ] || fail "the database was restarted"
    shop_compare
    ssh web-1 swell snapshot list shop-db
    large_end
}
