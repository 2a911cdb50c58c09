//! `swell run` and `swell forward`, through another member's agent.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

use super::devices::{join_device, noise};
use super::release_web;
use crate::support::{DEADLINE, Fleet, SWELL, free_address, signal, until, until_gone};

const UNREACHABLE: i32 = 5;
const REFUSED: i32 = 6;
/// Answers each connection, once its client has finished, with what that has sent.
const ECHO: &str = "exec python3 -c 'import socket
listener = socket.socket(fileno=3)
listener.setblocking(True)
while True:
    try:
        with listener.accept()[0] as client: client.sendall(client.makefile(\"rb\").read())
    except OSError: pass'";

/// Starts `a`, which allows nothing, and `b`, which nobody can dial. Both run `web`.
fn two_machines() -> Fleet {
    let mut fleet = Fleet::founded();
    fleet.join("a", "");
    fleet.prepare("b", "--allow run");
    fleet.machine("b").edit("listen =", "#listen =");
    fleet.start("b");
    fleet.admit(&["a", "b"]);
    release_web(&fleet, "1", "", "environment.GREETING = 'hello'");
    fleet
}

fn shell(fleet: &Fleet, options: &str, script: &str) -> Command {
    let mut command = fleet.command(&format!("run web --machine b {options} -- sh -c"));
    command.arg(script);
    command
}

/// Starts a command whose input stays open, and returns it with its first line of output.
fn begin(fleet: &Fleet, mut command: Command) -> (Child, String) {
    let file = |name| File::create(fleet.path(name)).unwrap();
    let child = command.stdin(Stdio::piped()).stdout(file("out")).stderr(file("errors")).spawn().unwrap();
    until("its first line", || fleet.read("out").contains('\n'));
    (child, fleet.read("out").trim().to_owned())
}

fn exit_code(mut child: Child) -> Option<i32> {
    until("its end", || child.try_wait().unwrap().is_some());
    child.wait().unwrap().code()
}

#[test]
fn a_command_runs_in_pipes_and_on_a_terminal() {
    let fleet = two_machines();
    let output = shell(&fleet, "@a", "echo $GREETING; ls server; echo oh >&2; exit 9").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "oh\n");
    assert_eq!(output.stdout, b"hello\nserver\n");
    assert_eq!(output.status.code(), Some(9));
    fleet.says("run web --machine b @a -- no-such-program", 127, &["cannot run no-such-program"]);
    fleet.until_prints("history @a", "the command `no-such-program`");
    fleet.until_prints("history @b", "the command `no-such-program`");

    // This is several times what may be on its way.
    let dump = noise(1, 100_000).repeat(80);
    fleet.write("dump", &dump);
    fleet.write("bin/ssh", "#!/bin/sh\nshift $(($# - 2)); cd \"$1\"; exec sh -c \"$2\"");
    std::os::unix::fs::symlink(SWELL, fleet.path("bin/swell")).unwrap();
    let input = File::open(fleet.path("dump")).unwrap();
    let copy = shell(&fleet, "--agent ssh://a", "cat").stdin(input).output().unwrap();
    assert!(
        copy.status.success() && copy.stdout == dump.as_bytes(),
        "{}",
        String::from_utf8_lossy(&copy.stderr)
    );

    let (child, _) =
        begin(&fleet, shell(&fleet, "@a", "trap 'exit 3' INT; echo; while :; do sleep 0.1; done"));
    signal(child.id(), Signal::INT);
    assert_eq!(exit_code(child), Some(3));

    let mut person = Command::new("python3");
    person.args(["-c", include_str!("terminal.py"), SWELL]).current_dir(fleet.path(""));
    let typed = person.args(["run", "web", "--machine=b", "--agent=a/data/agent.sock"]).output().unwrap();
    assert!(typed.status.success(), "{}", String::from_utf8_lossy(&typed.stderr));
}

#[test]
fn a_command_needs_permission_and_ends_with_its_key_or_its_line() {
    let mut fleet = two_machines();
    fleet.says("run web --machine a @a -- true", REFUSED, &["swell join --allow run"]);
    fleet.says("run web --machine b --key fleet/keys/release.key @a -- true", REFUSED, &["--allow run="]);
    fleet.ok("join --allow run --config a/agent.toml --no-start");
    fleet.ok("reload @a");
    fleet.ok("run web @a -- true");

    let (child, pid) = begin(&fleet, shell(&fleet, "@a", "echo $$; exec sleep 600"));
    fleet.write("limits.toml", "run = false");
    fleet.ok("fleet rotate --limits limits.toml @a");
    assert_eq!(exit_code(child), Some(REFUSED));
    assert!(fleet.read("errors").contains("limits forbid it"), "{}", fleet.read("errors"));
    until_gone(pid.parse().unwrap());
    fleet.write("limits.toml", "run = true");
    fleet.ok("fleet rotate --limits limits.toml @a");
    fleet.until_status("b", "the third policy", |status| status.node.policy == 3);

    let (child, pid) = begin(&fleet, shell(&fleet, "@a", "echo $$; exec sleep 600"));
    let old = fleet.read("fleet/keys/operator.key").split_whitespace().last().unwrap().to_owned();
    fleet.ok(&format!("fleet rotate --new operator --remove operator={old} @a"));
    assert_eq!(exit_code(child), Some(REFUSED));
    until_gone(pid.parse().unwrap());

    let import = "trap '' HUP; echo $$; cat && touch $CACHE_DIRECTORY/committed";
    let (child, pid) = begin(&fleet, shell(&fleet, "@b", import));
    fleet.kill("b");
    assert_eq!(exit_code(child), Some(UNREACHABLE));
    until_gone(pid.parse().unwrap());
    assert!(
        !fleet.machine("b").data("cache/web/committed").exists(),
        "it took the cut for the end of its input"
    );
}

#[test]
fn a_declared_port_is_forwarded() {
    let mut fleet = Fleet::founded();
    fleet.join("a", "--allow run");
    fleet.admit(&["a"]);
    fleet.release("web", "1", ECHO, &format!("ports.echo = '{}'", fleet.machine("a").service()));
    fleet.says(&format!("forward web {} @a", free_address().port()), 4, &["declares no port", "echo"]);

    let (child, first_line) = begin(&fleet, fleet.command("forward web echo @a"));
    let connect = || {
        let client = TcpStream::connect(first_line.split(' ').next().unwrap()).unwrap();
        client.set_read_timeout(Some(DEADLINE)).unwrap();
        client
    };
    let expect_echo = |text: &str| {
        let mut client = connect();
        client.write_all(text.as_bytes()).unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        assert_eq!(std::io::read_to_string(client).unwrap(), text);
    };
    expect_echo("first");
    expect_echo("second");

    fleet.release("web", "2", ECHO, &format!("ports.echo = '{}'", free_address()));
    until("the old port's end", || TcpStream::connect(fleet.machine("a").service()).is_err());
    expect_echo("moved");

    let mut waiting = connect();
    fleet.machine("a").edit("run_keys =", "#run_keys =");
    fleet.ok("reload @a");
    assert_eq!(exit_code(child), Some(REFUSED));
    assert_eq!(waiting.read(&mut [0]).unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
}

#[test]
fn a_device_is_reached_from_its_hub_and_from_another_member() {
    let mut fleet = Fleet::joined(&["a", "b"]);
    join_device(&mut fleet, "k", super::devices::OFTEN);
    fleet.admit(&["k"]);
    fleet.machine("k").prepend("run_keys = ['operator']\n");
    fleet.ok("reload @k");
    release_web(&fleet, "1", "", "");
    for agent in ["a", "b"] {
        fleet.until_prints(&format!("run web --machine k @{agent} -- printenv CACHE_DIRECTORY"), "/k/data/");
    }
}
