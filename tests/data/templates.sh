# The PostgreSQL that `swell init` writes, on web-1. Its application is `shop`, and connects from web-2.

postgres_programs=/usr/lib/postgresql/17/bin

# as_shop SQL
as_shop() {
    swell run shop --machine web-2 --agent ssh://web-2 -- \
        sh -c "$postgres_programs/psql \"\$DATABASE_URL\" --quiet --no-align --tuples-only --set ON_ERROR_STOP=1" <<<"$1"
}

# connect_as_shop SED_SCRIPT: connects with an edited URL.
connect_as_shop() {
    swell run shop -- sh -c "$postgres_programs/psql \"\$(echo \"\$DATABASE_URL\" | sed '$1')\"" </dev/null
}

# add_order NUMBER: prints a time just after its commit.
add_order() { as_shop "insert into orders values ($1)" && date -u +%FT%T.%3NZ; }

expect_orders() {
    within 120 as_shop "select string_agg(n::text, ' ' order by n) from orders"
    [ "$said" = "$1" ] || fail "the orders are '$said', and not '$1'"
}

restore_to() { swell snapshot restore db --at "$1" --yes --agent ssh://web-2; }
set_password() { swell env set db,shop DATABASE_URL --from-command 'sh db/postgres.sh new-url' --plan plan.toml; }

# deploy_template CHOICE: as it is written, but for the registry.
deploy_template() {
    local name
    new_fleet
    for name in "${members[@]}"; do
        tar -C "$top/$name/root" --skip-old-files -xf "$image_cache/postgres.tar"
        quietly ssh "$name" swell join --allow run
    done
    rm -rf db client
    mkdir client
    printf '%s\n' 'name = "shop"' 'user = "swell-shop"' 'run = ["sleep", "1d"]' >client/component.toml

    swell init db --use "$1" --for shop
    sed -i "s|^image = \"|&$registry/|" db/component.toml
    deploy_to_db db --plan plan.toml
    set_password
    swell deploy client --yes --plan plan.toml
}

try_template() {
    local first second third old_url began
    deploy_template "$1"
    within 120 as_shop 'create table orders (n int)'
    ! machine_run "$top/web-2" setpriv --reuid nobody "$postgres_programs/pg_isready" -h web-1 -p 5433 ||
        fail "its port is open"
    says verify-full swell run shop -- printenv DATABASE_URL </dev/null
    # With the image, this is a client in a container.
    swell run db -- sh -c "$postgres_programs/psql \"\$DATABASE_URL&hostaddr=127.0.0.1&port=\$PGPORT\"" <<<'select 1'
    refuses 'no encryption' connect_as_shop 's/?.*/?sslmode=disable/'
    ssh web-1 swell snapshot create db
    first=$(add_order 1)
    second=$(add_order 2)
    as_shop 'drop table orders'

    restore_to "$first"
    expect_orders 1

    # Its certificate is left out, so that only the password can be at fault.
    old_url=$(swell run shop -- printenv DATABASE_URL </dev/null | sed 's/?.*//')
    set_password
    # The first restore has undone this time, and its data has the old password.
    restore_to "$second"
    expect_orders '1 2'
    ! swell run shop -- "$postgres_programs/psql" "$old_url" </dev/null || fail "the old password works"

    began=$(now_ms)
    ssh web-1 swell snapshot create db
    within 240 copied_since db "$began"
    third=$(add_order 3)
    swell run db -- "$postgres_programs/psql" postgres <<<'drop database shop'
    began=$(now_ms)
    ssh web-1 swell snapshot create db
    within 240 copied_since db "$began"
    destroy web-1
    began=$(date -u +%FT%T.%3NZ)
    swell fleet replace web-1 web-2 --yes --agent ssh://web-2
    within 240 as_shop 'select 1'

    ! restore_to "$began" || fail "it claims a time after the last copy"
    restore_to "$third"
    expect_orders '1 2 3'
    swell run db --agent ssh://web-2 -- "$postgres_programs/pg_amcheck" --install-missing --heapallindexed </dev/null

    ssh web-2 swell snapshot create db
    # shellcheck disable=SC2016
    swell run db --agent ssh://web-2 -- sh -c 'rm -rf "$PGDATA"' </dev/null
    ! ssh web-2 swell component restart db || fail "it has started on an empty database"
    says 'its data is missing' ssh web-2 swell component list
    ! ssh web-2 swell snapshot create db || fail "it has made a snapshot of nothing"
    restore_to now
    expect_orders '1 2 3'
}

step_init_package() { try_template postgres; }

step_init_image() {
    image_push postgres:18 postgres-18
    try_template postgres:image
}
