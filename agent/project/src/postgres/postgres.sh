#!/bin/sh
# Runs PostgreSQL for component.toml, and makes the URL for its clients.
set -eu

fail() {
    echo "$*" >&2
    exit 1
}

# Prints a DATABASE_URL with a new password. This runs on your own computer.
# Each machine fills in sslrootcert, with a certificate that it derives from the password.
new_url() {
    password=$(od -An -N24 -tx1 /dev/urandom | tr -d ' \n')
    echo "postgresql://@CLIENT@:${password:?}@@NAME@.swell.internal:@PORT@/@CLIENT@?sslmode=require&sslrootcert="
}

# Debian installs major versions side by side. A cluster stays with its own, and a new one gets the newest.
find_programs() {
    if [ -e "$PGDATA/PG_VERSION" ]; then
        major=$(cat "$PGDATA/PG_VERSION")
    else
        major=$(printf '%s\n' /usr/lib/postgresql/*/bin/initdb | cut -d / -f 5 | sort -n | tail -n 1)
    fi
    PATH=/usr/lib/postgresql/$major/bin:$PATH
    command -v postgres >/dev/null || fail "/usr/lib/postgresql/$major/bin/postgres is missing: install PostgreSQL on this machine"
}

# The cluster gets its name last, so that a crash leaves no half of one.
create_cluster() {
    rm -rf "$PGDATA.new"
    initdb --pgdata "$PGDATA.new" --username postgres --encoding UTF8 --locale C.UTF-8 --data-checksums \
        --auth-local trust --auth-host scram-sha-256 --no-instructions
    echo 'hostssl all all all scram-sha-256' >>"$PGDATA.new/pg_hba.conf"
    echo "include 'release.conf'" >>"$PGDATA.new/postgresql.conf"
    touch "$PGDATA.new/awaits-url"
    sync "$PGDATA.new/pg_hba.conf" "$PGDATA.new/postgresql.conf" "$PGDATA.new"
    mv "$PGDATA.new" "$PGDATA"
    sync "$PGDATA/.."
}

prepare_cluster() {
    # These come first, so that postgresql.conf can name another certificate.
    printf '%s\n' 'ssl = on' "ssl_cert_file = '$PGHOST/server.pem'" "ssl_key_file = '$PGHOST/server.pem'" |
        cat - "$(dirname "$0")/postgresql.conf" >"$PGDATA/release.conf"
    # After a restore or a reboot, the process ids in these files may belong to other programs.
    rm -f "$PGDATA/postmaster.pid" "$PGHOST/.s.PGSQL.$PGPORT.lock"
}

# Runs each line of its input as SQL, while no client can connect. No statement is logged, since one has the password.
run_alone() {
    postgres --single -c exit_on_error=on -c log_min_error_statement=panic -c log_statement=none \
        -c log_min_duration_statement=-1 "$@" postgres
}

# An application's second database has a variable of its own.
find_url() {
    variable=DATABASE_URL url=${DATABASE_URL:-}
    [ -n "$url" ] || variable=@OWN_VARIABLE@ url=${@OWN_VARIABLE@:-}
}

# The machine provides a certificate if the URL asks for one. Otherwise, clients can encrypt but not verify.
install_certificate() (
    umask 077
    provided=${CREDENTIALS_DIRECTORY:-}/variable.$variable.pem
    if [ -e "$provided" ]; then
        cat "$provided" >"$PGHOST/server.pem"
    else
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 36500 -subj /CN=@NAME@ \
            -keyout "$PGHOST/server.pem" -out "$PGHOST/server.pem"
    fi
)

# Prints who may connect. The URL decides about TLS, also for restored data; if it is silent, pg_hba.conf does.
client_rules() {
    case $url in
    *sslmode=require* | *sslmode=verify-*) echo 'hostnossl all,replication all all reject' | cat - "$PGDATA/pg_hba.conf" ;;
    *sslmode=disable*) printf '\n%s\n' 'host all all all scram-sha-256' | cat "$PGDATA/pg_hba.conf" - ;;
    *) cat "$PGDATA/pg_hba.conf" ;;
    esac
}

# Each start sets the password, so that it also holds for restored data.
admit_client() {
    password=$(echo "$url" | sed -n 's|^[a-z]*://[^:]*:\([A-Za-z0-9._~-]*\)@.*|\1|p')
    if [ -z "$url" ] && [ -e "$PGDATA/awaits-url" ]; then
        # A new database runs before its application is sent to it. Until then, nobody can log in over the network.
        literal=null
    else
        [ -n "$password" ] || fail "it has no URL with a password of letters and digits: set one as component.toml says"
        literal="'$password'"
        rm -f "$PGDATA/awaits-url"
    fi
    answers=$(run_alone <<END
do 'begin if to_regrole(''"$PGDATABASE"'') is null then create role "$PGDATABASE" login; end if; end'
alter role "$PGDATABASE" password $literal
select 'has its database' from pg_database where datname = '$PGDATABASE'
END
    )
    case $answers in
    *'has its database'*) ;;
    *) echo "create database \"$PGDATABASE\" owner \"$PGDATABASE\"" | run_alone >/dev/null ;;
    esac
}

serve() {
    # An empty database must not take the place of one that was deleted.
    mark=$(dirname "$PGDATA")/.had-cluster
    if [ ! -d "$PGDATA" ]; then
        [ ! -e "$mark" ] || fail "$PGDATA is gone: restore an earlier snapshot, or delete $mark to start empty"
        create_cluster
    fi
    touch "$mark"
    prepare_cluster
    find_url
    admit_client
    if [ -n "$url" ]; then install_certificate; else echo 'ssl = off' >>"$PGDATA/release.conf"; fi
    client_rules >"$PGDATA/release_hba.conf"
    # The socket asks for no password, so only the server's own user may open it.
    postgres -k "$PGHOST" -c unix_socket_permissions=0700 -c hba_file="$PGDATA/release_hba.conf" &
    server=$!
    # On SIGTERM, PostgreSQL would wait for its clients to leave. On SIGINT it disconnects them.
    trap 'kill -INT "$server"; wait "$server"; exit $?' TERM INT
    wait "$server"
}

# Prints a field of the cluster's last checkpoint.
checkpoint() {
    pg_controldata | sed -n "s/^Latest checkpoint's $1: *//p" | grep .
}

# read_log DIRECTORY [OPTION]...: prints the records since that checkpoint.
read_log() {
    pg_waldump --timeline "$(checkpoint TimeLineID)" --start "$(checkpoint 'REDO location')" --path "$@"
}

# last_commit DIRECTORY TIME: prints the position of the last commit up to that time, if there is one.
last_commit() {
    # pg_waldump reports the end of the log as an error.
    read_log "$1" --rmgr Transaction 2>/dev/null | awk -v limit="$2" '
        !/desc: COMMIT/ { next }
        !match($0, /[0-9]+-[0-9]+-[0-9]+ [0-9:.]+ UTC/) { exit 1 }
        substr($0, RSTART, RLENGTH - 4) > limit { exit }
        { sub(/.* lsn: /, ""); sub(/,.*/, ""); position = $0 }
        END { print position }'
}

# Whether the log in this directory leads from the checkpoint into its newest segment. A gap would pass for its end.
is_unbroken() {
    newest=''
    for segment in "$1"/????????????????????????; do
        # Segments are created ahead, and filled with zeros.
        [ "$(od -An -N2 -tx2 "$segment" | tr -d ' ')" = 0000 ] || newest=${segment##*/}
    done
    if [ "$newest" = "$(checkpoint 'REDO WAL file')" ]; then
        read_log "$1" --quiet --limit 1
    else
        # A segment's name consists of its timeline and the upper digits of its position.
        read_log "$1" --quiet --end "$(echo "$newest" | sed -E 's|.{8}(.{8}).{6}(..)|\1/\2000000|')"
    fi
}

# Brings a restored snapshot forward to $SWELL_REPLAY_UNIX_MS, with the log of a later one.
replay() {
    export LC_ALL=C TZ=UTC
    later=$PGDATA/pg_wal.later
    second=$(date -d "@$((SWELL_REPLAY_UNIX_MS / 1000))" '+%Y-%m-%d %H:%M:%S')
    limit=$(printf '%s.%03d000' "$second" $((SWELL_REPLAY_UNIX_MS % 1000)))

    for segment in "$PGDATA"/pg_wal/????????????????????????; do
        [ -e "$later/${segment##*/}" ] || ln "$segment" "$later/"
    done
    is_unbroken "$later" || fail "the log has a gap: more than wal_keep_size was written between the two snapshots"

    # The target is a commit. PostgreSQL refuses a time after the last one, and would go on into a DROP DATABASE.
    target=$(last_commit "$later" "$limit")
    reached=$(last_commit "$PGDATA/pg_wal" 9999-12-31)
    [ "$target" != "$reached" ] || return 0

    prepare_cluster
    touch "$PGDATA/recovery.signal"
    run_alone -c restore_command='cp pg_wal.later/%f %p 2>/dev/null' -c hot_standby=off -c recovery_target_timeline=current \
        -c recovery_target_lsn="${target:?the snapshot has later commits}" -c recovery_target_action=promote </dev/null >/dev/null
}

case ${1:-} in
new-url) new_url ;;
serve) find_programs; serve ;;
ready) find_programs; exec pg_isready --quiet ;;
replay) find_programs; replay ;;
*) fail "usage: $0 new-url|serve|ready|replay" ;;
esac
