# Dumps of a database with objects of many kinds, which the superuser loads into that of the application.

# The source has the application's name for a while, as it would on another server.
make_dumps() {
    quietly as_superuser "create role former; create database source owner former" postgres
    # shellcheck disable=SC2016
    quietly as_superuser '
        create extension pgcrypto; create extension citext;
        set role former;
        create schema "Back office";
        create type mood as enum ($$calm$$); create type pair as (a int, b int); create type span as range (subtype = int);
        create domain price as int check (value > 0);
        create table items (id serial primary key, code int generated always as identity, name citext, mood mood, price price);
        create table "Back office".notes (n int) partition by range (n);
        create table "Back office".rest partition of "Back office".notes default;
        create sequence tickets; create statistics both_kinds on id, code from items;
        create view names as select name from items; create materialized view total as select count(*) from items;
        create function twice(n int) returns int language sql as $$ select 2 * n $$;
        create procedure idle() language sql as $$ select $$;
        create aggregate add_up(int) (sfunc = int4pl, stype = int);
        insert into items (name) values ($$Tea$$); insert into "Back office".notes values (1);
        select lo_from_bytea(4242, $$photo$$)' source
    dump_source --no-owner >nobodys.sql
    dump_source >formers.sql
    dump_source --format custom >formers.dump
    quietly as_superuser 'reassign owned by former to postgres; drop role former' source
    dump_source >superusers.sql
    dump_source --format custom >superusers.dump
    quietly as_superuser 'drop database source' postgres
}

dump_source() { swell run "$db" -- pg_dump "$@" source </dev/null; }

# loads FILE COMMAND...
loads() {
    quietly as_superuser 'drop database shop with (force); create database shop template template0' postgres
    said=$(swell run "$db" -- "${@:2}" <"$1" 2>&1) || fail "$1 was not loaded: $said"
    expect "select twice(add_up(id)), length(digest('', 'md5')), length(lo_get(4242)) from items where name = 'tea'" '2|16|5'
    quietly as_shop "
        insert into items (name) select name from names; select nextval('tickets'); refresh materialized view total;
        alter table items add note text; alter type mood add value 'cross'; alter domain price drop not null;
        create table \"Back office\".more (); create table more ();
        drop table \"Back office\".rest; drop schema \"Back office\" cascade; drop type pair, span; drop statistics both_kinds;
        drop routine twice, idle, add_up; drop view names"
}

step_dumps() {
    make_dumps
    loads nobodys.sql psql -v ON_ERROR_STOP=1
    loads superusers.sql psql -v ON_ERROR_STOP=1 --single-transaction
    loads formers.sql psql
    loads formers.dump pg_restore --dbname shop --no-owner --single-transaction
    loads superusers.dump pg_restore --dbname shop --exit-on-error

    quietly swell run "$db" -- pg_dump
    [[ $said != *swell_hand_over* ]] || fail "a dump contains the trigger"

    quietly as_superuser 'create role auditor; create table audit (); alter table audit owner to auditor; alter table audit add n int'
    refuses 'permission denied' as_shop 'select from audit'
    quietly as_superuser 'drop owned by auditor; drop role auditor'
}
