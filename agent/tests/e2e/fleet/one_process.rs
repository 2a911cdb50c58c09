//! Agents that share a process and are linked in memory, as `tests/large` runs a thousand.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use groundswell_protocol::node::status::Signing;

use crate::support::{Fleet, SWELL};

#[test]
fn an_agent_in_a_shared_process_is_killed_and_returns_at_its_address() {
    let fleet = Fleet::enrolled(3, |_| String::new());
    let first = fleet.machine(0).node();
    for (port, machine) in (1..).zip(fleet.machines()) {
        machine.set_config(&format!(
            "data = 'data'\nfleet = '../fleet/fleet.bundle'\n\
             listen = ['/memory/{port}']\nbootstrap = ['/memory/1/p2p/{first}']"
        ));
    }
    let mut command = Command::new(Path::new(SWELL).with_file_name("swell-bench"));
    command.args(["agents", "--log", "error"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut host = command.spawn().expect("`cargo test --workspace` builds swell-bench");
    let mut answers = BufReader::new(host.stdout.take().unwrap()).lines();
    let mut order = |verb: &str, index: usize| {
        let file = fleet.machine(index).config_path();
        writeln!(host.stdin.as_mut().unwrap(), "{verb} {}", file.display()).unwrap();
        answers.next().unwrap().unwrap()
    };
    let until_linked = |index: usize, links: u64| {
        fleet.until_status(index, "its links", |status| {
            status.node.signing == Signing::Yes && status.counters.links == links
        })
    };

    for index in fleet.all() {
        assert_eq!(order("start", index), "ok");
    }
    until_linked(1, 2);

    assert_eq!(order("kill", 0), "ok");
    assert_eq!(order("kill", 0), "failed: that agent does not run");
    until_linked(1, 1);

    assert_eq!(order("start", 0), "ok");
    until_linked(0, 2);
    assert!(host.wait().unwrap().success());
}
