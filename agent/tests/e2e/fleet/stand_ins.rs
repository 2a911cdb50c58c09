//! Commands go on through another member while the remembered agent is dead.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use rustix::process::Signal;

use crate::support::{Fleet, SWELL, signal, until};

/// Runs the command in the host's folder. With a file `hangs` there, the login never ends.
const SSH: &str = "#!/bin/sh\nshift $(($# - 2)); echo \"$1\" >>logins; cd \"$1\" || exit 255\n\
                   [ ! -e hangs ] || exec sleep 60; exec sh -c \"$2\"";

/// Makes a fleet whose directory remembers `ssh://a`, and has reached no other agent.
fn fleet_over_ssh(names: &[&str]) -> Fleet {
    let fleet = Fleet::joined(names);
    fleet.write("bin/ssh", SSH);
    std::os::unix::fs::symlink(SWELL, fleet.path("bin/swell")).unwrap();
    fleet.ok("fleet agent --forget");
    fleet.write("fleet/agent.address", "ssh://a\n");
    fleet
}

/// Returns the hosts that ssh was started for since the last call.
fn logins(fleet: &Fleet) -> String {
    let hosts = fleet.read("logins").replace('\n', " ");
    fleet.write("logins", "");
    hosts.trim().to_owned()
}

#[test]
fn only_a_member_that_was_reached_before_stands_in_for_a_dead_one() {
    let mut fleet = fleet_over_ssh(&["a", "b", "c"]);
    fleet.kill("a");
    fleet.says("status", 5, &["which the directory fleet remembers", "--agent names another"]);
    assert_eq!(logins(&fleet), "a", "nobody has named b or c");

    fleet.ok("status --agent ssh://c");
    fleet.says("status", 0, &["using the agent ssh://c in place of ssh://a", "node    c ("]);
    assert_eq!(fleet.json("fleet enrol b --labels zone=rack-7")["handed_over"], true);
    assert_eq!(fleet.read("fleet/agent.address"), "ssh://a\n");
    assert!(!logins(&fleet).contains('b'));

    fleet.says("status --agent ssh://a", 5, &["no agent answers"]);
    fleet.write("groundswell/agents.toml", "shop = ['ssh://a', 'ssh://c']");
    fleet.says("reload --agent shop", 5, &["no agent answers"]);
    assert_eq!(logins(&fleet), "a a", "a named agent and a command for one machine have no stand-in");

    fleet.start("a");
    until("the remembered agent is used again", || fleet.ok("status").contains("node    a ("));
    fleet.ok("fleet agent --forget");
    fleet.write("fleet/agent.address", "ssh://gone\n");
    fleet.says("status", 5, &["could not log in"]);
}

#[test]
fn a_hanging_agent_or_login_delays_only_one_command() {
    let fleet = fleet_over_ssh(&["a", "b"]);
    fleet.ok("pins --agent ssh://b");
    let pid = fleet.status("a").pid;
    signal(pid, Signal::STOP);
    let outputs = [fleet.run("pins"), fleet.run("pins")];
    signal(pid, Signal::CONT);
    assert!(outputs.iter().all(|output| output.status.success()), "{outputs:?}");
    assert_eq!(logins(&fleet), "b a b b");

    // Naming it shows that it is back.
    fleet.ok("pins --agent ssh://a");
    fleet.write("a/hangs", "");
    // Without a terminal, ssh cannot be waiting for a password.
    let pins = fleet.command("pins");
    let mut detached = std::process::Command::new("setsid");
    detached.arg("--wait").arg(pins.get_program()).args(pins.get_args()).current_dir(fleet.path(""));
    for (name, value) in pins.get_envs() {
        match value {
            Some(value) => detached.env(name, value),
            None => detached.env_remove(name),
        };
    }
    let output = detached.output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("the login has not finished"), "{output:?}");
    fleet.says("pins", 0, &["using the agent ssh://b"]);
    assert_eq!(logins(&fleet), "a a b b");
}

#[test]
fn a_retired_machine_or_another_fleets_agent_never_stands_in() {
    let mut fleet = fleet_over_ssh(&["a", "b", "c"]);
    let other = Fleet::joined(&["a"]);
    fleet.ok("pins --agent ssh://b");
    fleet.ok("pins --agent ssh://c");
    fleet.kill("a");
    // No agent hears of it, so c goes on as a member.
    fleet.ok("fleet retire c --force --agent none");
    fleet.kill("b");
    let _ = std::fs::remove_file(fleet.machine("b").socket());
    std::os::unix::fs::symlink(other.machine("a").socket(), fleet.machine("b").socket()).unwrap();
    logins(&fleet);

    fleet.says("status", 5, &["cannot use ssh://b: it belongs to another fleet"]);
    fleet.says("status", 5, &["which the directory fleet remembers"]);
    assert_eq!(logins(&fleet), "a b a");
    fleet.write("fleet/agent.address", "ssh://c\n");
    fleet.says("status", 6, &["not a member"]);
}

#[test]
fn the_page_goes_on_when_its_agent_dies() {
    let mut fleet = fleet_over_ssh(&["a", "b"]);
    fleet.ok("pins --agent ssh://b");
    let mut web = fleet.command("web --read-only --listen 127.0.0.1:0");
    let notes = std::fs::File::create(fleet.path("notes")).unwrap();
    let mut web = KilledOnDrop(web.stdout(Stdio::piped()).stderr(notes).spawn().unwrap());
    let mut lines = BufReader::new(web.0.stdout.take().unwrap()).lines();
    let url = lines.find_map(|line| Some(line.ok()?.trim().strip_prefix("http://")?.to_owned())).unwrap();
    let (address, token) = url.split_once("/?token=").unwrap();
    let page = || {
        let mut stream = TcpStream::connect(address).unwrap();
        write!(stream, "GET / HTTP/1.0\r\nHost: {address}\r\nAuthorization: Bearer {token}\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        answer
    };
    assert!(page().contains(" 200 "));

    fleet.kill("a");
    until("the page has another agent", || {
        page();
        fleet.read("notes").contains("going on with the agent ssh://b")
    });
    fleet.ok("fleet enrol b --labels zone=rack-7");
    until("the page shows what has happened since", || page().contains("rack-7"));
}

struct KilledOnDrop(std::process::Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}
