# The shop's way from Compose to S3 and back.

compose_runs() { [ "$(ssh web-1 docker ps --quiet --filter label=com.docker.compose.config-hash | wc -l)" = "$1" ]; }
only_compose_runs() { compose_runs 2 && [ "$(ssh web-1 docker ps --quiet | wc -l)" = 2 ]; }

# Prints a digest of Compose's own data, with its owners, modes and times.
originals() {
    tar -C "$top/web-1/root" --sort name -c srv/shop/invoices var/lib/docker/volumes/{shop_rows,shop_uploads,media} | cksum
}
originals_are_whole() { [ "$(originals)" = "$(<originals.sum)" ] || fail "Compose's data has changed since the takeover"; }

# has_phase PATTERN: no command shows the phase of a takeover quickly enough for a power cut.
has_phase() { grep -qsE "\"phase\":\"($1)\"" "$top/web-1/root/var/lib/groundswell/takeovers/shop.json"; }
takeover_has_ended() { ! has_phase 'stopping|placing|trying|returning'; }

# A first release that has failed waits for a fix or for this.
abort_rollouts() {
    local rollout
    eventually swell status --json
    for rollout in $(json '*(r["rollout"] for r in it["node"]["rollouts"] if not r["ending"])' <<<"$said"); do
        # The parts of a bundle end together.
        swell rollout abort "$rollout" --yes &>/dev/null || true
    done
}

need_compose() {
    if has_stage compose && only_compose_runs; then abort_rollouts; else step_compose; fi
    shop_set VERSION 1
}

need_takeover() {
    has_stage 'taken|backed-up' || step_takeover
    set_stage taken
}

step_compose() {
    new_fleet
    shop_write
    docker save "$registry"/{postgres:17,web:1} | ssh web-1 docker load --quiet >/dev/null
    quietly ssh web-1 "cp -a $PWD/shop /srv && install -d -o 33 -g 33 /srv/shop/invoices && docker volume create media"
    quietly ssh web-1 'cd /srv/shop && docker compose up --wait --pull never'
    eventually shop version
    quietly shop migrate
    visits_start
    shop_fill
    client_stop
    shop_compare
    database_check web-1
    set_stage compose
}

compose_is_back() {
    within 300 takeover_has_ended
    within 120 only_compose_runs
    client_stop
    says $'always\nunless-stopped' ssh web-1 "docker inspect --format '{{.HostConfig.RestartPolicy.Name}}' shop-database shop-web-1"
    shop_compare_and_fill
    database_check web-1
}

step_failure() {
    local life code=0
    need_compose
    life=$(life_of shop-database)
    shop_set VERSION bad
    visits_start
    deploy_to_db shop --take-over || code=$?
    [[ $code != 0 && $code != 124 ]] || fail "the deployment of a version that cannot start ended with $code"
    compose_is_back
    [ "$(life_of shop-database)" != "$life" ] || fail "the takeover never began"
    echo "clients waited for $pause_ms ms"
}

has_phase_or_refusal() { has_phase "$1" || [ -e refused ]; }

# cut_in_phase PATTERN
cut_in_phase() {
    local deployment
    need_compose
    rm -f refused
    visits_start
    (deploy_to_db shop --take-over --detach || touch refused) &
    deployment=$!
    pause_s=0.05 within 600 has_phase_or_refusal "$1"
    [ ! -e refused ] || fail "the takeover was not seen in the phase $1"
    cut_power web-1
    wait "$deployment"
    has_phase "$1" || fail "the power cut came too late: repeat this step"
    reboot web-1
}

step_cut() {
    cut_in_phase 'stopping|placing'
    compose_is_back
}

# It may go on or back.
step_late_cut() {
    cut_in_phase trying
    within 600 takeover_has_ended
    if compose_runs 0; then
        echo "the takeover went on"
        client_stop
        shop_compare_and_fill
    else
        echo "the takeover went back"
        compose_is_back
    fi
}

step_takeover() {
    local name
    need_compose
    shop_set VERSION 2
    refuses --take-over deploy_to_db shop
    for name in shop_rows shop_uploads media /srv/shop/invoices; do [[ $said == *"$name"* ]] || fail "$name is not named: $said"; done
    only_compose_runs || fail "a refused deployment has changed what runs"

    visits_start
    deploy_to_db shop --take-over
    client_stop
    echo "clients waited for $pause_ms ms"
    says "version 2" shop version
    within 120 takeover_has_ended
    originals >originals.sum
    diff -r expected/files/media "$top/web-1/root/var/lib/docker/volumes/media/_data"
    diff -r expected/files/invoices "$top/web-1/root/srv/shop/invoices"
    diff -r --exclude visits expected/files/uploads "$top/web-1/root/var/lib/docker/volumes/shop_uploads/_data"
    shop_compare_and_fill

    reboot web-1
    shop_compare
    database_check web-1
    compose_runs 0 || fail "a container of Compose runs after a reboot"
    originals_are_whole
    set_stage taken
}

step_update() {
    local version=$EPOCHSECONDS
    need_takeover
    shop_set VERSION "$version"
    shop_set REVISION "$version"
    visits_start
    deploy_to_db shop
    client_stop
    echo "clients waited for $pause_ms ms"
    says "version $version" shop version
    says "REVISION=$version" inside shop-database env
    shop_compare_and_fill

    [ -e originals.sum ] || return 0
    originals_are_whole
    rm originals.sum
    quietly ssh web-1 'cd /srv/shop && docker compose down --volumes && docker volume rm media && rm -r invoices'
    shop_compare
}

step_tar() {
    need_takeover
    rm -rf out
    mkdir out
    swell snapshot export shop-db out/rows.tar.zst --volume rows
    swell snapshot export shop-web out/web.tar
    swell snapshot export shop-web out/uploads --volume uploads --agent ssh://web-2
    quietly tar -tf out/web.tar
    diff -r --exclude visits expected/files/uploads out/uploads
    cp -a expected out/
    shop_compare_and_fill

    head -c 400000 out/web.tar >out/half.tar
    refuses "" swell snapshot import shop-web out/half.tar --yes
    shop_compare

    swell snapshot import shop-db out/rows.tar.zst --volume rows --yes
    cp out/expected/orders expected/
    swell snapshot import shop-web out/web.tar --yes --agent ssh://web-2
    rm -r expected/files
    cp -a out/expected/files expected/
    shop_compare_and_fill
    database_check web-1
}

step_backup() {
    local since component config=$top/web-2/root/etc/groundswell/agent.toml
    need_takeover
    storage_start
    # This spares the wait for the schedule, which `loss` has.
    since=$(now_ms)
    for component in shop-db shop-web; do quietly ssh web-1 swell snapshot create $component; done
    for component in shop-db shop-web; do within 300 copied_since $component "$since"; done

    # The first backup to a new address goes at once.
    echo "s3://backups/$since?endpoint=$storage" >address
    sed -i '/^\[backup\]/,$d' "$config"
    printf '\n[backup]\nto = "%s"\naccess_key = "%s"\nsecret_key = "%s"\n' \
        "$(<address)" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" >>"$config"
    quietly ssh web-2 swell reload
    within 400 swell fleet drill "$(<address)"
    echo "$said"
    shop_compare
    set_stage backed-up
}

step_restore() {
    local name token began
    has_stage 'backed-up|destroyed' || step_backup
    if has_stage backed-up; then
        rm -rf safe
        mkdir safe
        cp -a fleet/keys safe/
    fi
    set_stage destroyed
    renew_machines
    rm -rf fleet originals.sum

    began=$SECONDS
    swell fleet restore "$(<address)" --recovery-key safe/keys/recovery.key </dev/null
    cp -a safe/* fleet/
    token=$(new_token --peer web-1)
    for name in "${members[@]}"; do join_machine "$name" "$token" --allow containers; done
    within 60 says "by web-2" swell fleet restore "$(<address)" --agent ssh://web-1 --dry-run
    swell fleet restore "$(<address)" --agent ssh://web-1 --yes
    shop_compare
    echo "it serves $((SECONDS - began)) s after the first command"
    database_check web-1
    [ -z "$(ssh web-2 docker ps --quiet)" ] || fail "web-2 runs a container too"
    set_stage taken
    step_update
}
