//! `from` and private ports on one machine. `tests/policies/run` has several machines, and containers.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use groundswell_running::firewall::table_name;

use crate::support::{Fleet, SWELL, component, free_address, set_mode, until};

const DB: u32 = 1;
const WEB: u32 = 2;
const OTHER: u32 = 3;
const SERVER: &str = "echo $PORT >$CACHE_DIRECTORY/port; exec /usr/bin/python3 -m http.server $PORT";
/// It listens on all addresses, and answers with the interface that it is tied to and the client that it is told of.
const REPORTER: &str = r#"
import http.server, os, socket
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        device = self.server.socket.getsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, 16).rstrip(b"\0").decode()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"on {device} for {self.headers['X-Forwarded-For']}.".encode())
http.server.ThreadingHTTPServer(("", int(os.environ["PORT"])), Handler).serve_forever()
"#;

fn connects(user: u32, to: SocketAddr) -> bool {
    let script = format!("exec 3<>/dev/tcp/{}/{}", to.ip(), to.port());
    let mut client = Command::new("/bin/bash");
    client.args(["-c", &script]).uid(user).current_dir("/").output().unwrap().status.success()
}

fn ask_with_forged_header(address: SocketAddr) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    stream.write_all(b"GET / HTTP/1.0\r\nHost: web\r\nX-Forwarded-For: 192.0.2.7\r\n\r\n").ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    Some(answer)
}

#[test]
fn an_agent_that_cannot_filter_takes_only_ports_that_are_public_or_on_loopback() {
    let mut fleet = Fleet::enrolled(1, |_| format!("allow.root = true\n{}", component("web")));
    if rustix::process::geteuid().is_root() {
        fleet
            .write("confined", format!("#!/bin/sh\nexec setpriv --bounding-set=-net_admin {SWELL} \"$@\"\n"));
        set_mode(fleet.path("confined"), 0o755);
        fleet.machine_mut(0).program = fleet.path("confined");
    }
    fleet.start_all();
    fleet.until_ready();
    fleet.write_plan();
    fleet.write("web/server.py", REPORTER);
    let define = |port: &str| {
        let keys = "name = 'web'\nrun = ['python3', 'server.py']";
        fleet.write("web/component.toml", format!("{keys}\nports.http = {{ {port}, opened_by = 'proxy' }}"));
    };

    define("address = 8080");
    let said =
        fleet.says("deploy web --dry-run", 6, &["cannot be closed", "nftables", "from = \"everyone\""]);
    assert!(said.find("127.0.0.1:8080").unwrap() < said.find("everyone").unwrap(), "{said}");
    define("address = 8080, from = 'everyone'");
    fleet.ok("deploy web --dry-run");

    let address = fleet.machine(0).service();
    define(&format!("address = '{address}'"));
    fleet.ok("deploy web --yes --plan plan.toml");
    let answer = ask_with_forged_header(address).unwrap();
    assert!(answer.ends_with("on lo for 127.0.0.1."), "{answer}");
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

    let inner = std::fs::read_to_string(fleet.machine(0).data("cache/db/port")).unwrap();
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
    fleet.says("rollback db 2 --yes", 0, &["its port sql goes on admitting only its own application"]);
    fleet.ok("rollout wait db");
    fleet.until_confirmed("db", "2");
    assert!(connects(DB, address) && !connects(OTHER, address));
    fleet.says("rollback db 2 --yes", 0, &["already"]);
    fleet.ok("deploy db-2 --component db --yes --plan plan.toml");
    assert!(connects(OTHER, address));
    fleet.ok("component stop db");
    until("the table's end", || !nft("list"));
    assert!(nft("add"));
    until("a restored table's end", || !nft("list"));
}
