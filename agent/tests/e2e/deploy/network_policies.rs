//! `from` and private ports on one machine. `tests/policies/run` has several machines, and containers.

use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use groundswell_running::firewall::table_name;

use crate::support::{Fleet, component, free_address, set_mode, until};

const DB: u32 = 1;
const WEB: u32 = 2;
const OTHER: u32 = 3;
const SERVER: &str = "echo $PORT >$STATE_DIRECTORY/port; exec /usr/bin/python3 -m http.server $PORT";

fn connects(user: u32, to: SocketAddr) -> bool {
    let script = format!("exec 3<>/dev/tcp/{}/{}", to.ip(), to.port());
    let mut client = Command::new("/bin/bash");
    client.args(["-c", &script]).uid(user).current_dir("/").output().unwrap().status.success()
}

#[test]
#[ignore = "needs root"]
fn a_port_admits_only_its_clients_until_it_is_given_up() {
    let config = format!("{}user = '{DB}'\n{}user = '{WEB}'\n", component("db"), component("web"));
    let mut fleet = Fleet::running(1, &config);
    set_mode(fleet.path(""), 0o755);
    let address = free_address();
    let port =
        |from: &str| format!("ports.sql = {{ address = '{address}', opened_by = 'proxy', from = {from} }}");
    fleet.release("db", "1", SERVER, &port("['web']"));
    assert!(connects(DB, address) && !connects(WEB, address));
    fleet.release("web", "1", "exec sleep 600", "");
    assert!(connects(WEB, address) && !connects(OTHER, address));
    fleet.until_prints("status", "connections to db were rejected");

    let inner = std::fs::read_to_string(fleet.machine(0).data("state/db/port")).unwrap();
    let inner = SocketAddr::new(address.ip(), inner.trim().parse().unwrap());
    assert!(connects(DB, inner) && !connects(WEB, inner));
    assert!(TcpStream::connect(("127.0.0.2", inner.port())).is_err());

    let table = table_name(&fleet.machine(0).data(""));
    let nft =
        |verb| Command::new("nft").args([verb, "table", "inet", &table]).output().unwrap().status.success();
    for verb in ["flush", "delete"] {
        assert!(nft(verb));
        until("the table's return", || !connects(OTHER, address));
    }
    fleet.crash_and_restart(0);
    assert!(connects(WEB, address) && !connects(OTHER, address) && !connects(OTHER, inner));

    fleet.release("db", "2", SERVER, &port("'everyone'"));
    assert!(connects(OTHER, address));
    fleet.release("db", "3", SERVER, &port("[]"));
    fleet.says("rollback db 2 --dry-run", 0, &["to everyone who reaches it"]);
    fleet.ok("component stop db");
    until("the table's end", || !nft("list"));
    assert!(nft("add"));
    until("a restored table's end", || !nft("list"));
}
