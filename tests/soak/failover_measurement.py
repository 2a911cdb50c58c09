"""`--measure MB`: pauses and losses of a PostgreSQL of that size, on three machines with systemd."""
import argparse
import time
from collections.abc import Iterator

from failover import FailoverSoak
from harness.checks import say, shell
from harness.machines import SystemdMachine
from operations import Operations
from soak_fleet import SoakFleet
from sql_services import Postgres, Service, Session, Terms, postgres_programs

# This bound gives a snapshot every 30 s.
TERMS = Terms(after_s=60, lose_at_most_s=120, writes_per_s=20)
# A page of 8 kB holds eight rows. Their random digits compress to about a half.
ROWS_PER_MB = 977
# It names the row's id, or PostgreSQL would compute it once for all rows.
FILLING = "(select string_agg(md5(random()::text), '') from generate_series(id, id + 29))"


class PostgresMachine(SystemdMachine):
    """It has this host's PostgreSQL, and keeps its data on the real disk."""

    def __init__(self, number: int, program: str) -> None:
        super().__init__(number, program)
        programs = postgres_programs()
        root = self.folder / "root"
        shell(f"""umount {self.data}
            tar -C / -c --exclude 'llvmjit*' usr/lib/postgresql usr/share/postgresql | tar -C {root} -x
            cp $(ldd {programs}/postgres {programs}/initdb | awk '/=>/ {{ print $3 }}' | sort -u) {root}/usr/lib""")


class FilledPostgres(Postgres):
    """Each write also changes a row of a large table, far from the one before."""

    def __init__(self, fleet: SoakFleet, size_mb: int) -> None:
        super().__init__(fleet, TERMS)
        self.rows = size_mb * ROWS_PER_MB

    def create_table(self, session: Session) -> None:
        super().create_table(session)
        size = session(f"""begin;
            create table ballast (id bigint primary key, filling text);
            insert into ballast select id, {FILLING} from generate_series(1, {self.rows}) as id;
            create rule churn as on insert to writes do also
                update ballast set filling = {FILLING} where id = 1 + new.number * 7919 % {self.rows};
            commit;
            select pg_database_size('shop')""")
        say(f"  db has {int(size) / 1e6:.0f} MB, without its log")


class FailoverMeasurement(FailoverSoak):
    def __init__(self, options: argparse.Namespace) -> None:
        self.fleet = SoakFleet(options.swell, PostgresMachine, options.links_max, has_only_database=False)
        self.services = [FilledPostgres(self.fleet, options.measure)]

    def start_clients(self, service: Service) -> None:
        super().start_clients(service)
        # For so long, a standby may be ready with a copy from before the table was filled.
        time.sleep(TERMS.lose_at_most_s)

    def end(self, operations: Operations) -> None:
        """A recovery is not among its figures."""

    def steps(self, options: argparse.Namespace) -> Iterator[str]:
        # A power cut during a snapshot loses a whole interval. The rehearsal before it ends the doubled patience.
        yield from ("rehearse:db", "lose:db:power", "rehearse:db", "catch:db:power")
