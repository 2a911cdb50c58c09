# Settings that the superuser makes in SQL must not keep the database from starting, or from being restored.

# alter_system SETTING...
alter_system() { quietly as_superuser "$(printf 'alter system set %s;\n' "$@")"; }

reset_settings() {
    quietly as_superuser 'alter system reset all'
    restart
}

settings_for_clients_are_kept() {
    new_orders
    quietly as_superuser 'alter database postgres rename to other; alter role postgres set search_path = nowhere'
    alter_system 'default_transaction_read_only = on' "synchronous_standby_names = 'absent'" 'lock_timeout = 1' \
        'statement_timeout = 1' 'password_encryption = md5' 'search_path = nowhere' "default_transaction_isolation = serializable"
    restart
    expect 'show default_transaction_read_only' on
    expect 'show synchronous_standby_names' absent
    quietly as_superuser 'set statement_timeout = 0; alter system reset all'
    restart
    quietly as_superuser 'alter database other rename to postgres; alter role postgres reset all'
}

settings_that_the_fleet_relies_on_stay() {
    alter_system 'port = 6000' "listen_addresses = ''" 'ssl = off' 'wal_keep_size = 0' 'wal_recycle = on'
    restart
    expect "select current_setting('wal_keep_size'), current_setting('wal_recycle')" '1GB|off'
    reset_settings
}

# They are in the snapshot before any start has seen them.
settings_with_which_no_server_starts_are_taken_back() {
    local wanted
    new_orders
    alter_system 'shared_preload_libraries = absent' 'max_wal_senders = 0' 'wal_level = minimal' 'max_connections = 2' \
        "ssl_ca_file = 'absent.crt'" "work_mem = '9MB'" 'recovery_target_inclusive = off' "recovery_target_name = 'other'" \
        "recovery_min_apply_delay = '1h'"
    snapshot
    order 1
    order 2
    wanted=$(moment)
    order 3
    restart
    says "shared_preload_libraries = 'absent' is taken back" swell logs "$db"
    expect "select current_setting('work_mem'), current_setting('wal_level')" '9MB|replica'
    quietly restore_to "$wanted"
    expect_orders '1 2'
    reset_settings
}

step_settings() {
    settings_for_clients_are_kept
    settings_that_the_fleet_relies_on_stay
    settings_with_which_no_server_starts_are_taken_back
}
