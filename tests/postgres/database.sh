# One machine with the application `shop` and its database, which is named $db. Only the server's clock can be set.

db=db

major_of() { "$1/bin/postgres" --version | sed 's/^[^0-9]*\([0-9]*\).*/\1/'; }

# install_major INSTALLATION: does what its package would.
install_major() { mount --mkdir --bind --read-only "$1" "/usr/lib/postgresql/$(major_of "$1")"; }

# set_clock OFFSET
set_clock() {
    echo "$1" >"$work/offset.new"
    mv "$work/offset.new" "$work/offset"
}

# init_database NAME
init_database() {
    local clock=(env "LD_PRELOAD=$(echo /usr/lib/*/faketime/libfaketime.so.1)" "FAKETIME_TIMESTAMP_FILE=$work/offset"
        FAKETIME_NO_CACHE=1 DONT_FAKE_MONOTONIC=1)
    quietly swell init "$1" --use postgres --for shop
    # With a user that exists, none is added to this host.
    sed -i -e 's/^user = .*/user = "postgres"/' -e "s|^run = \[|&$(printf '"%s", ' "${clock[@]}")|" "$1/component.toml"
    # The steps decide where the snapshots lie among the commits.
    sed -i '/^\[state\]/a every = "1d"' "$1/component.toml"
}

# set_url DATABASE VARIABLE [OPTION]...
set_url() { quietly swell env set "$1,shop" "$2" --from-command "sh $1/postgres.sh new-url" --plan plan.toml "${@:3}"; }

# The application orders while the file `open` exists, and notes each number that the database has acknowledged.
write_shop() {
    mkdir shop
    install -d -o nobody till
    printf '%s\n' 'name = "shop"' 'user = "nobody"' 'run = ["sh", "shop.sh"]' 'environment.PGHOSTADDR = "127.0.0.1"' >shop/component.toml
    cat >shop/shop.sh <<END
while sleep 0.2; do
    [ ! -e $work/till/open ] || psql "\$DATABASE_URL" -qAtc 'insert into sales default values returning id' >>$work/till/sold
done
END
}

start_fleet() {
    local token
    # They are read-only, and outside the working folder, which is deleted with all that it contains.
    mount -t tmpfs -o mode=755 none /mnt
    mount --mkdir --bind --read-only "$old" /mnt/old
    mount --mkdir --bind --read-only "$new" /mnt/new
    mount -t tmpfs -o mode=755 none /usr/lib/postgresql
    old=/mnt/old new=/mnt/new
    install_major "$old"
    set_clock +0

    export SWELL_SOCKET=$work/machine/data/agent.sock XDG_CACHE_HOME=$work/cache
    token=$(found_fleet --peer 127.0.0.1)
    mkdir machine
    quietly swell join "$token" --config machine/agent.toml --name machine --allow run --no-start
    swell agent --config machine/agent.toml >machine/log 2>&1 &
    eventually admitted 1
    write_plan 3 'beacon_ms = 500' 'revert_spread_s = 0'

    init_database db
    write_shop
    quietly deploy db
    set_url db DATABASE_URL
    quietly deploy shop
}

# as_shop SQL
# shellcheck disable=SC2016
as_shop() { swell run shop -- sh -c 'psql "$DATABASE_URL" -qAt -v ON_ERROR_STOP=1' <<<"$1"; }

# as_superuser SQL [DATABASE]
as_superuser() { swell run "$db" -- psql -qAt -v ON_ERROR_STOP=1 "${@:2}" <<<"$1"; }

# expect SQL ANSWER
expect() {
    within 60 as_shop "$1"
    [ "$said" = "$2" ] || fail "'$1' gives '$said', and not '$2'"
}

new_orders() { quietly as_shop 'drop table if exists orders; create table orders (n int)'; }
order() { quietly as_shop "insert into orders values ($1)"; }
expect_orders() { expect "select string_agg(n::text, ' ' order by n) from orders" "$1"; }

moment() { date -u +%FT%T.%3NZ; }
snapshot() { quietly swell snapshot create "$db"; }
restore_to() { swell snapshot restore "$db" --at "$1" --yes; }

restart() {
    quietly swell component restart "$db"
    expect 'select 1' 1
}
