# The shop with `failover` for its database. The desk is the third voter, and runs none of it.

runs_database() { ssh "$1" docker ps --format '{{.Names}}' | grep -qx shop-database; }
lacks_database() { ! runs_database "$1"; }
has_ready_standby() { ssh desk swell status | grep "standby for shop-db .* on $1: $2 (ready)"; }

deploy_with_failover() {
    new_fleet
    join_machine desk "$(new_token --peer web-1)"
    eventually admitted 3
    quietly swell fleet enrol web-2 --labels class=db
    shop_write
    sed -i -e 's/^  media: .*/  media:/' -e 's|\./invoices|invoices|' -e '$a\  invoices:' \
        -e '/container_name/a\    x-swell: { state: { failover: { after: 30s, lose_at_most: 1m } } }' shop/compose.yaml
    deploy_to_db shop --plan plan.toml
}

step_failover() {
    local owner=web-1 standby=web-2 shop_url
    deploy_with_failover
    runs_database $owner || owner=web-2 standby=web-1
    shop_url=http://$owner/cgi-bin/shop
    within 120 shop migrate
    shop_fill
    # By then the bound itself promises all of that.
    sleep 40
    within 180 has_ready_standby $owner $standby

    ssh $owner systemctl kill --signal STOP groundswell
    within 28 lacks_database $owner
    shop_url=http://$standby/cgi-bin/shop
    shop_compare_filling
    database_check $standby

    ssh $owner systemctl kill --signal CONT groundswell
    within 240 has_ready_standby $standby $owner
    lacks_database $owner || fail "the former owner runs the database again"
    swell status
    shop_fill
    swell component move shop-db --yes
    shop_url=http://$owner/cgi-bin/shop
    shop_compare_filling
    ssh desk systemctl stop groundswell
}
