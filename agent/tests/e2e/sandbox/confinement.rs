//! What the keeper and the shim enforce. Without the privilege for something, its refusal is tested instead.

use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::time::{Duration, Instant};

use groundswell_running::service::lease;
use groundswell_running::service::runner::Program;
use groundswell_running::service::sandbox::{keeper_command, unenforced};
use rustix::process::Signal;

use super::fixture::{Keeper, assert_contains, folder, nobody, shell, write};
use crate::support::{SWELL, read, set_mode, until};

fn refusal(program: &Program) -> Option<String> {
    keeper_command(SWELL.as_ref(), program, &program.slot).err().map(|error| error.to_string())
}

fn first_line(keeper: &Keeper) -> String {
    until("a line", || keeper.output().contains('\n'));
    keeper.output().lines().next().expect("a line").to_owned()
}

#[test]
fn variables_of_a_release_reach_only_the_program() {
    let slot = folder();
    let mut program = shell(slot.path(), "echo \"[$TEXT$SWELL_CONFINEMENT]\"");
    let variables = [("TEXT", "a \"b\"\n$c"), ("SWELL_ACCOUNT", "invalid"), ("LD_PRELOAD", "/absent.so")];
    program.environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let output = Keeper::start(&program).finish().expect("it runs");
    assert_contains(&output, "[a \"b\"\n$c]");
    assert_eq!(output.matches("/absent.so").count(), 1, "each loader that sees it complains: {output}");
}

#[test]
fn any_user_gets_exactly_the_named_capabilities() {
    let slot = folder();
    let mut program = shell(slot.path(), "grep ^Cap /proc/self/status | cut -f2 | uniq");
    program.sandbox.capabilities = Some(vec!["CAP_NET_BIND_SERVICE".to_owned()]);
    if nobody().is_none() {
        return assert_contains(&refusal(&program).expect("refused"), "cannot grant CAP_NET_BIND_SERVICE");
    }
    for account in [None, nobody()] {
        program.account = account;
        assert_eq!(Keeper::start(&program).finish().as_deref(), Ok("0000000000000400\n"));
    }
}

#[test]
fn a_read_only_root_leaves_writable_paths_and_a_private_tmp() {
    let slot = folder();
    let state = folder();
    let hidden = tempfile::tempdir_in("/tmp").expect("a folder");
    let outside = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a folder");
    write(&slot.path().join("file"), "released");
    let script =
        "cp $PWD/file $0 && ! touch here && ! touch $1/file && ! test -w /etc && mkdir $2 && touch $2/file";
    let mut program = shell(slot.path(), script);
    program.command.extend([&state, &outside, &hidden].map(|folder| folder.path().display().to_string()));
    program.sandbox.read_only_root = true;
    program.sandbox.writable = vec![state.path().to_owned()];
    match refusal(&program).map_or_else(|| Keeper::start(&program).finish(), Err) {
        Err(why) => return assert_contains(&why, "needs a mount namespace"),
        Ok(_) => assert_eq!(read(state.path().join("file")), "released"),
    }
    assert!(!hidden.path().join("file").exists());
    write(&slot.path().join("file"), "still writable for the machine");
    program.sandbox.writable.push(state.path().join("absent"));
    assert_contains(&refusal(&program).expect("refused"), "absent cannot be kept writable");
}

#[test]
fn a_private_tmp_hides_neither_the_agents_copy_nor_a_lease() {
    let slot = folder();
    let data = tempfile::tempdir_in("/tmp").expect("a folder");
    let copy = data.path().join("swell-for-units");
    write(&copy, "#!/bin/sh\ncat $3");
    set_mode(&copy, 0o755);
    std::fs::create_dir_all(data.path().join("services/web")).expect("a folder");
    write(&data.path().join("services/web/lease"), "in force");

    let mut program = shell(slot.path(), "");
    program.command = lease::LeaseFile::of_seat(data.path(), "web").words(&copy).into();
    program.command.push("true".to_owned());
    program.sandbox.read_only_root = true;
    match refusal(&program).map_or_else(|| Keeper::start(&program).finish(), Err) {
        Err(why) => assert_contains(&why, "needs a mount namespace"),
        Ok(output) => assert_contains(&output, "in force"),
    }
}

#[test]
fn secrets_are_private_and_removed_even_after_a_kill() {
    let slot = folder();
    write(&slot.path().join("source"), "xyz");
    let script = "cd $CREDENTIALS_DIRECTORY; pwd; echo $(cat key) $(stat -c %a . key); exec sleep 60";
    let mut program = Program { account: nobody(), ..shell(slot.path(), script) };
    program.secrets.insert("key".to_owned(), slot.path().join("source"));
    let copies = [Signal::KILL, Signal::TERM].map(|signal| {
        let keeper = Keeper::start(&program);
        until("the secret", || keeper.output().contains("xyz 700 400"));
        let copy = first_line(&keeper);
        assert!(Path::new(&copy).exists());
        keeper.signal(signal);
        keeper.finish().expect_err("ended by the signal");
        copy
    });
    until("the end of the copies", || copies.iter().all(|copy| !Path::new(copy).exists()));
}

#[test]
fn the_watchdog_kills_once_pings_stop() {
    let slot = folder();
    let interval = Duration::from_secs(2);
    let program = shell(slot.path(), "echo $WATCHDOG_USEC $((WATCHDOG_PID - $$)) $NOTIFY_SOCKET; sleep 60");
    let mut keeper = Keeper::start(&Program { watchdog: Some(interval), ..program });
    let line = first_line(&keeper);
    let socket = line.strip_prefix("2000000 0 ").expect("interval and pid");
    let sender = UnixDatagram::unbound().expect("a socket");
    let begun = Instant::now();
    until("the last ping", || {
        sender.send_to(b"WATCHDOG=1", socket).expect("it lives while it pings");
        begun.elapsed() > interval * 5 / 4
    });
    assert_eq!([keeper.report(), keeper.report()], ["killed watchdog", "ended 9 0"]);
}

#[test]
fn memory_is_summed_over_processes_and_shared_pages_count_once() {
    let slot = folder();
    let fill = "x=$(head -c 10000000 /dev/zero | tr '\\0' x)";
    let start = |script: String| {
        let mut program = shell(slot.path(), &script);
        program.resources.memory_max = Some(70_000_000);
        Keeper::start(&program)
    };
    let mut shared = start(format!("{fill}; for i in $(seq 9); do (sleep 2; :) & done; wait"));
    let mut separate = start(format!("for i in $(seq 9); do ({fill}; sleep 60; :) & done; wait"));
    assert_eq!([separate.report(), shared.report()], ["killed memory", "ended 0 0"]);
}

#[test]
fn what_cannot_be_honoured_is_named() {
    let plain = shell(Path::new("/"), "true");
    let refused = |change: fn(&mut Program)| {
        let mut program = plain.clone();
        change(&mut program);
        refusal(&program).or_else(|| unenforced(&program)).unwrap_or_default()
    };
    assert_eq!(refused(|_| ()), "");
    assert_contains(&refused(|it| it.command.clear()), "must name a program");
    assert_contains(&refused(|it| it.resources.cpu_max = Some(500)), "CPU limit is not enforced");
    assert_contains(&refused(|it| it.sandbox.capabilities = Some(vec!["CAP_FLY".into()])), "no capability");
    assert_contains(
        &refused(|it| it.secrets = [("key".into(), "/dev/zero".into())].into()),
        "must be a file",
    );
    assert_contains(&refused(|it| it.secrets = [("../key".into(), SWELL.into())].into()), "no file name");
    assert_contains(&refused(|it| it.environment = [("A".into(), "a".repeat(200_000))].into()), "exceeds");
}
