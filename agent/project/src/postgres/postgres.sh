#!/bin/sh
# Runs PostgreSQL for component.toml, and makes the URL for its clients.
# shellcheck disable=SC2030,SC2031 # works_with has a PGDATA of its own
set -eu

say() {
    printf '%s\n' "$@" >&2
}

fail() {
    say "$@"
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
        needed=$(cat "$PGDATA/PG_VERSION")
    else
        needed=$(printf '%s\n' /usr/lib/postgresql/*/bin/initdb | cut -d / -f 5 | sort -n | tail -n 1)
    fi
    PATH=/usr/lib/postgresql/$needed/bin:$PATH
    major=$(postgres --version 2>/dev/null | sed 's/^[^0-9]*\([0-9]*\).*/\1/')
    if [ ! -e "$PGDATA/PG_VERSION" ]; then
        [ -n "$major" ] || fail "PostgreSQL is missing: install it on this machine"
        return
    fi
    [ "$major" != "$needed" ] || return 0
    fail "its data needs PostgreSQL $needed: install the package postgresql-$needed, or keep the image postgres:$needed" \
        "for another major version, load a dump into a second database, which \`swell init --use postgres\` writes"
}

# new_cluster DIRECTORY [OPTION]...
new_cluster() {
    rm -rf "$1"
    initdb --username postgres --encoding UTF8 --locale C.UTF-8 --data-checksums \
        --auth-local trust --auth-host scram-sha-256 --pgdata "$@" >/dev/null
}

# The cluster gets its name last, so that a crash leaves no half of one.
create_cluster() {
    new_cluster "$PGDATA.new"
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

# run_alone DATABASE [OPTION]...: runs each line of its input as SQL, while no client can connect.
# ALTER SYSTEM applies here too, so the options undo whatever would make a statement fail or wait, or log a password.
run_alone() {
    database=$1
    shift
    [ "$major" -lt 17 ] || set -- -c transaction_timeout=0 "$@"
    postgres --single -c exit_on_error=on -c default_transaction_read_only=off -c synchronous_standby_names= \
        -c statement_timeout=0 -c lock_timeout=0 -c idle_in_transaction_session_timeout=0 -c search_path=pg_catalog \
        -c password_encryption=scram-sha-256 -c session_preload_libraries= -c local_preload_libraries= \
        -c log_min_error_statement=panic -c log_statement=none -c log_min_duration_statement=-1 \
        -c log_min_duration_sample=-1 -c log_transaction_sample_rate=0 -c debug_print_parse=off \
        -c debug_print_rewritten=off -c debug_print_plan=off -c wal_recycle=off -c wal_keep_size="$(log_to_keep)" \
        "$@" "$database"
}

# Prints a setting as postgresql.conf has it, without regard to ALTER SYSTEM.
released() {
    postgres -D "$PGHOST" -c config_file="$PGDATA/release.conf" -C "$1"
}

# The log is what restores a time, so ALTER SYSTEM can only raise its size.
log_to_keep() {
    { released wal_keep_size; postgres -C wal_keep_size; } | sort -n | tail -n 1
}

# Whether the spare cluster works with the settings in the input. No client finds it on its port.
works_with() (
    PGDATA=$spare
    cat >"$spare/postgresql.auto.conf"
    exec >"$spare/output" 2>&1
    if [ "$(postgres -C wal_level)" = minimal ]; then fail "FATAL: no time could be restored from such a log"; fi
    echo 'alter role postgres password null' | run_alone template0 -c archive_mode=off || exit
    postgres -k "$PGHOST" -p 1 -c unix_socket_permissions=0700 -c listen_addresses= -c archive_mode=off "$@" &
    until pg_isready --quiet --port 1; do
        kill -0 $! || exit
        sleep 0.1
    done
    kill -QUIT $!
    wait
)

# ALTER SYSTEM accepts settings with which no server starts, and only a running one could take them back.
# So they are tried on an empty cluster, with these options, and those that fail become comments.
screen_settings() {
    altered=$PGDATA/postgresql.auto.conf spare=$PGHOST/spare
    grep -qs '^[^#]' "$altered" || return 0
    rm -f "$PGHOST/.s.PGSQL.1.lock"
    # If it fails without them too, as on a full disk, that says nothing about them.
    if make_spare && ! works_with "$@" <"$altered" && works_with "$@" </dev/null; then
        comment_out_failing "$@"
    fi
    rm -rf "$spare"
}

make_spare() {
    new_cluster "$spare" --no-sync --wal-segsize 1 || return
    cp "$PGDATA/release.conf" "$PGDATA/postgresql.conf" "$spare" || return
    # Settings may name these by relative paths.
    find "$PGDATA/" -maxdepth 1 \( -name '*.crt' -o -name '*.crl' -o -name '*.key' -o -name '*.pem' \) -exec ln -s {} "$spare" \;
}

comment_out_failing() {
    kept='' failing=$(grep '^[^#]' "$altered") comments=''
    # A setting may depend on one that comes after it, so it gets a second chance.
    for chance in first last; do
        untried=$failing failing=''
        while IFS= read -r setting; do
            if printf '%s\n' "$kept" "$setting" | works_with "$@"; then
                kept=$(printf '%s\n' "$kept" "$setting")
            elif [ "$chance" = first ]; then
                failing=$(printf '%s\n' "$failing" "$setting")
            else
                comments=$(printf '%s\n' "$comments" "# $setting")
                say "ALTER SYSTEM's $setting is taken back: $(sed -n 's/.*FATAL: *//p' "$spare/output" | head -n 1)"
            fi
        done <<END
$untried
END
    done
    printf '%s\n' "$kept" "$comments" >"$altered.new"
    sync "$altered.new"
    mv "$altered.new" "$altered"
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
    # Unlike the other databases, template0 is not dropped or renamed.
    answers=$(run_alone template0 <<END
do 'begin if to_regrole(''"$PGDATABASE"'') is null then create role "$PGDATABASE" login; end if; end'
alter role "$PGDATABASE" password $literal
select 'has its database' from pg_database where datname = '$PGDATABASE'
END
    )
    case $answers in
    *'has its database'*) ;;
    *) echo "create database \"$PGDATABASE\" owner \"$PGDATABASE\" template template0" | run_alone template0 >/dev/null ;;
    esac
}

# Prints a trigger that gives the application what `postgres` creates in its database, as by loading a dump.
# No dump contains the trigger, since pg_dump leaves out pg_catalog and the members of extensions.
handover_sql() {
    sed "s/APPLICATION/$PGDATABASE/g" <<'END'
create or replace function pg_catalog.swell_hand_over() returns event_trigger
language plpgsql set search_path = pg_catalog, pg_temp as $$
declare
    made record;
begin
    if current_database() <> 'APPLICATION' or session_user <> 'postgres' or current_user <> 'postgres' then return; end if;
    if tg_tag !~ '^(CREATE|SELECT INTO)' and current_query() !~* '\mowner\s+to\M' then return; end if;
    if (select datdba from pg_database where datname = current_database()) = 'postgres'::regrole then
        alter database "APPLICATION" owner to "APPLICATION";
    end if;
    for made in
        select * from pg_event_trigger_ddl_commands()
        where not in_extension and schema_name is distinct from 'pg_temp' and object_type in (
            'schema', 'table', 'foreign table', 'view', 'materialized view', 'sequence', 'type', 'function', 'procedure',
            'aggregate', 'collation', 'conversion', 'operator', 'operator class', 'operator family',
            'text search configuration', 'text search dictionary', 'statistics object')
    loop
        -- This catalog lists every owner but postgres.
        continue when exists (
            select from pg_shdepend join pg_database on pg_database.oid = dbid
            where datname = current_database() and (classid, objid, deptype) = (made.classid, made.objid, 'o'));
        -- A column's sequence follows its table.
        continue when made.object_type = 'sequence' and exists (
            select from pg_depend where (classid, objid) = (made.classid, made.objid) and deptype in ('a', 'i'));
        -- Whoever owns these can act as the superuser.
        continue when made.classid = 'pg_proc'::regclass and exists (
            select from pg_proc join pg_language on pg_language.oid = prolang
            where pg_proc.oid = made.objid and prokind <> 'a' and (not lanpltrusted or prorettype = 'event_trigger'::regtype));
        execute format('alter %s %s owner to "APPLICATION"', replace(made.object_type, ' object', ''), made.object_identity);
    end loop;
end $$;
do $$ begin
    if not exists (select from pg_event_trigger where evtname = 'swell_hand_over') then
        create event trigger swell_hand_over on ddl_command_end execute function pg_catalog.swell_hand_over();
        alter event trigger swell_hand_over enable always;
        alter extension plpgsql add event trigger swell_hand_over;
    end if;
end $$;
-- Large objects are created without a trigger.
alter role "APPLICATION" set lo_compat_privileges = on;
END
}

# The templates get it too, since a dump may drop the database and create it again.
install_handover() {
    [ "$(handover_sql)" != "$(cat "$PGDATA/handover.sql" 2>/dev/null)" ] || return 0
    for name in "$PGDATABASE" template0 template1; do
        handover_sql | run_alone "$name" -j >/dev/null || { say "the database $name lacks the trigger for dumps"; return 0; }
    done
    handover_sql >"$PGDATA/handover.sql"
}

serve() {
    # An empty database must not take the place of one that was deleted.
    mark=$(dirname "$PGDATA")/.had-cluster
    if [ ! -d "$PGDATA" ]; then
        [ ! -e "$mark" ] || fail "$PGDATA is gone: restore an earlier snapshot, or delete $mark to start empty"
        # Before the first release, the agent cannot know that an import has put a cluster in the wrong place.
        for stray in "${PGDATA%/*}/PG_VERSION" "${PGDATA%/*}"/*/PG_VERSION; do
            if [ -e "$stray" ] && [ "$stray" != "$PGDATA.new/PG_VERSION" ]; then
                fail "there is a cluster in ${stray%/*}, and none in $PGDATA" \
                    "import its contents with \`--folder cluster\`, or for a container with \`--folder volumes/data/cluster\`"
            fi
        done
        create_cluster
    fi
    touch "$mark"
    prepare_cluster
    find_url
    if [ -n "$url" ]; then install_certificate; else echo 'ssl = off' >>"$PGDATA/release.conf"; fi
    screen_settings
    admit_client
    install_handover
    client_rules >"$PGDATA/release_hba.conf"
    # The socket asks for no password, so only the server's own user may open it.
    # ALTER SYSTEM cannot override these options, on which clients and restores rely.
    postgres -k "$PGHOST" -p "$PGPORT" -c unix_socket_permissions=0700 -c hba_file="$PGDATA/release_hba.conf" \
        -c listen_addresses="$(released listen_addresses)" -c ssl="$(released ssl)" \
        -c wal_recycle=off -c wal_keep_size="$(log_to_keep)" &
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

# list_commits DIRECTORY: prints the position of each commit, and its time in milliseconds since 1970, rounded up.
list_commits() {
    # pg_waldump reports the end of the log as an error.
    read_log "$1" --rmgr Transaction 2>/dev/null | awk '
        !/desc: COMMIT/ { next }
        !match($0, /[0-9]+-[0-9]+-[0-9]+ [0-9:.]+ UTC/) { exit 1 }
        {
            split(substr($0, RSTART, RLENGTH), part, /[-:. ]/)
            if (substr($0, RSTART, 10) != day) {
                day = substr($0, RSTART, 10)
                command = "date +%s -d " day
                if ((command | getline midnight) != 1) exit 1
                close(command)
            }
            time = (midnight + part[4] * 3600 + part[5] * 60 + part[6]) * 1000 + int((part[7] + 999) / 1000)
            match($0, / lsn: [^,]+/)
            printf "%s %.0f\n", substr($0, RSTART + 6, RLENGTH - 6), time
        }'
}

# The log has the true order of commits, but their times come from a clock that may have been wrong. A time is doubtful
# if it is outside those of the two snapshots, or in the wrong order with another, by more than concurrency explains.
CONCURRENCY_MS=1000

# Turns a list of commits into their numbers and times, and what the earlier ones say about each.
judge_times() {
    awk -v base="$base" -v latest="$earliest" -v end="$end" -v slack="$CONCURRENCY_MS" '
        $2 < base - slack || $2 > end { print NR, $2, "impossible"; next }
        $2 < latest - slack { print NR, $2, "doubtful"; next }
        $2 > latest { latest = $2 }
        { printf "%d %.0f sound\n", NR, latest }'
}

# Reads those backwards, for the sound times around the wanted one. Prints both, how many commits lead up to the first,
# how many doubtful ones lie between, and how many of those were there when the clock first and last passed that time.
find_neighbours() {
    awk -v wanted="$wanted" -v before="$earliest" -v after="$end" -v slack="$CONCURRENCY_MS" '
        BEGIN { least = after; following = wanted + 1 }
        is_found { next }
        {
            is_sound = $3 == "sound" && $2 <= least + slack
            if ($3 != "impossible" && $2 < least) least = $2
            if (is_sound && $2 > wanted) { after = following = $2; doubtful = passes = 0; next }
            if ($2 <= wanted && following > wanted) { first = $1; if (!passes++) last = $1 }
            if (is_sound) { before = $2; certain = $1; is_found = 1; next }
            doubtful++
            following = $2
        }
        END {
            if (!is_found && following > wanted) { first = 0; if (!passes++) last = 0 }
            printf "%.0f %.0f %d %d %d %d\n", before, after, certain, doubtful, first - certain, last - certain
        }'
}

# Prints the option of `swell snapshot restore` for a time in milliseconds.
at() {
    echo "\`--at $(date -d "@$(($1 / 1000))" +%FT%T).$(printf %03d $(($1 % 1000)))Z\`"
}

# Prints how many commits to replay, given the output of find_neighbours.
count_wanted() {
    before=$1 after=$2 certain=$3 doubtful=$4 first=$5 last=$6
    if [ "$doubtful" = 0 ] || [ "$wanted" = "$before" ]; then
        echo "$certain"
        return
    fi
    if [ "$wanted" = $((after - 1)) ]; then
        echo $((certain + doubtful))
        return
    fi
    # The choice names its time, so that it has no effect on other restores.
    chosen=$(echo "${REPLAY_CHOICE:-}" | sed -n "s/^$wanted:0*\([0-9]\{1,9\}\)\$/\1/p")
    if [ -n "$chosen" ] && [ "$chosen" -le "$doubtful" ]; then
        echo $((certain + chosen))
        return
    fi
    say "the clock was wrong, so $doubtful of the commits may be from before or after that time: $(at "$before") restores none of them, and $(at $((after - 1))) all"
    [ "$doubtful" != 1 ] || exit 1
    fail "for the first N of them, run \`swell env set @NAME@ REPLAY_CHOICE=$wanted:N\` and restore $(at "$wanted")" \
        "the clock first passed that time after $first of them, and last after $last"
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
    wanted=$SWELL_REPLAY_UNIX_MS base=${SWELL_REPLAY_BASE_UNIX_MS:-0} end=${SWELL_REPLAY_LATER_UNIX_MS:-$(date +%s%3N)}

    for segment in "$PGDATA"/pg_wal/????????????????????????; do
        [ -e "$later/${segment##*/}" ] || ln "$segment" "$later/"
    done
    is_unbroken "$later" || fail "the log has a gap: more than wal_keep_size was written between the two snapshots"

    list_commits "$PGDATA/pg_wal" >"$later/reached"
    earliest=$(awk -v latest="$base" -v end="$end" '$2 > latest && $2 <= end { latest = $2 } END { printf "%.0f", latest }' "$later/reached")
    [ "$earliest" -le "$wanted" ] ||
        fail "the clock was wrong: the snapshot before that time has a commit with a later one, which $(at "$earliest") restores too"

    list_commits "$later" >"$later/all"
    tail -n "+$(($(wc -l <"$later/reached") + 1))" "$later/all" >"$later/commits"
    judge_times <"$later/commits" >"$later/judged"
    neighbours=$(tac "$later/judged" | find_neighbours)
    # shellcheck disable=SC2086
    count=$(count_wanted $neighbours)
    [ "$count" != 0 ] || return 0

    # The target is a commit. PostgreSQL refuses a time after the last one, and would go on into a DROP DATABASE.
    target=$(sed -n "${count}s/ .*//p" "$later/commits")
    prepare_cluster
    screen_settings -c ssl=off
    touch "$PGDATA/recovery.signal"
    run_alone template0 -c recovery_target= -c recovery_target_name= -c recovery_target_time= -c recovery_target_xid= \
        -c recovery_target_lsn="${target:?}" -c recovery_target_inclusive=on -c recovery_target_timeline=current \
        -c recovery_target_action=promote -c recovery_min_apply_delay=0 -c recovery_end_command= -c hot_standby=off \
        -c restore_command='cp pg_wal.later/%f %p 2>/dev/null' </dev/null >/dev/null
}

case ${1:-} in
new-url) new_url ;;
serve) find_programs; serve ;;
ready) find_programs; exec pg_isready --quiet ;;
replay) find_programs; replay ;;
*) fail "usage: $0 new-url|serve|ready|replay" ;;
esac
