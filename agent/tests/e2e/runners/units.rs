//! What only systemd does: the units as operators see them, and what goes on without the agent.

use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_release::definition::{Resources, Sandbox};
use groundswell_running::service::RunAs;
use groundswell_running::service::runner::{InstanceState, Program};
use groundswell_running::service::systemd::{journal_arguments, refresh_masks};

use super::fixture::*;
use super::sockets::{identity, two_on_one_port};
use crate::support::{DEADLINE, until_async};

#[tokio::test]
#[ignore = "needs systemd"]
async fn a_unit_has_its_limits_and_its_journal() {
    let fixture = Fixture::on_systemd();
    let resources = Resources {
        gpu_memory: None,
        gpus: None,
        cpu: Some(500),
        cpu_max: Some(1_250),
        memory: Some(1 << 20),
        memory_max: Some(1 << 26),
    };
    let program = Program { resources, ..fixture.script(&format!("echo hello; {STAY}")) };
    let (first, second) = tokio::join!(fixture.start(program.clone()), fixture.start(program));
    assert!(first.id.starts_with("swell-web-1.4.0-1."), "{}", first.id);
    assert_eq!(
        ["CPUQuotaPerSecUSec", "MemoryMax"].map(|name| property(&first.id, name)),
        ["1.250000s", "67108864"]
    );
    let slice = property(&first.id, "Slice");
    let wanted = || ["CPUWeight", "MemoryLow"].map(|name| property(&slice, name));
    assert_eq!(wanted(), ["100", "2097152"]);
    let matches = journal_arguments("web", fixture.data.path());
    let arguments: Vec<&str> = matches.iter().map(String::as_str).chain(["--output=cat"]).collect();
    until_async("both lines", || run("journalctl", &arguments) == "hello\nhello").await;
    stop(first).await;
    assert_eq!(wanted(), ["50", "1048576"]);
    stop(second).await;
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn no_secret_reaches_the_journal() {
    let fixture = Fixture::on_systemd();
    let file = fixture.data.path().join("key");
    let set_secret = |value: &str| {
        std::fs::write(&file, value).expect("written");
        groundswell_secrets::mask::learn(value.as_bytes());
    };
    set_secret("Tz5-first-value");
    let user = RunAs { user: Some("nobody".to_owned()), group: None, no_new_privileges: true };
    let account = Some(user.look_up().await.expect("user"));
    let with_secret = |script: &str| Program {
        account: account.clone(),
        secrets: [("key".to_owned(), file.clone())].into(),
        ..fixture.script(script)
    };
    let matches = journal_arguments("web", fixture.data.path());
    let arguments: Vec<&str> = matches.iter().map(String::as_str).chain(["--output=cat"]).collect();

    let hook = with_secret("printf 'hook %s' $(cat $CREDENTIALS_DIRECTORY/key) >/dev/stderr; exit 3");
    let failure = fixture.runner.run_once("migrate", hook, DEADLINE).await.expect_err("it fails");
    assert_eq!(failure.code, Some(3));
    until_async("the hook's line", || run("journalctl", &arguments) == "hook [secret]").await;

    let script = "echo first $(cat $CREDENTIALS_DIRECTORY/key); until [ -e go ]; do sleep 0.1; done; \
                  echo second $(cat ../key); exec sleep 300";
    let instance = fixture.start(with_secret(script)).await;
    until_async("the first line", || run("journalctl", &arguments).ends_with("first [secret]")).await;
    set_secret("Wq9-second-one");
    refresh_masks(fixture.data.path());
    std::fs::write(fixture.slot.join("go"), "").expect("written");
    until_async("the second line", || run("journalctl", &arguments).ends_with("second [secret]")).await;
    stop(instance).await;
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn a_program_is_confined() {
    let fixture = Fixture::on_systemd();
    let user = RunAs { user: Some("nobody".to_owned()), group: None, no_new_privileges: true };
    let sandbox = Sandbox {
        capabilities: Some(vec!["CAP_KILL".to_owned()]),
        read_only_root: true,
        writable: vec![fixture.slot.clone()],
    };
    let script = "touch /tmp/x && echo $(id -un; grep -E 'CapEff|CapBnd|NoNewPrivs' /proc/self/status | cut -f2) >out; touch ../x";
    let status = fixture
        .first_exit(Program {
            account: Some(user.look_up().await.expect("user")),
            sandbox,
            ..fixture.script(script)
        })
        .await;
    assert!(status.last_lines.concat().contains("Read-only file system"), "{status:?}");
    assert_eq!(fixture.read("out").await, "nobody 0000000000000020 0000000000000020 1");
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn failed_set_up_is_put_into_words() {
    let fixture = Fixture::on_systemd();
    for (program, words) in [
        (Program { command: vec!["/missing".to_owned()], ..fixture.script("") }, "execute the program"),
        (Program { slot: "/missing".into(), ..fixture.script("") }, "enter the working directory"),
    ] {
        let exit = fixture.first_exit(program).await.last_exit.expect("a reason");
        assert!(exit.contains(words), "{exit}");
    }
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn what_an_operator_does_is_no_exit() {
    let fixture = Fixture::on_systemd();
    let instance = fixture.start(Program { restarts_max: Some(0), ..fixture.script(STAY) }).await;
    let first = running(&instance).await;
    systemctl(&["restart", &instance.id]);
    until_status(&instance, |status| status.state == InstanceState::Running && status.pid != Some(first))
        .await;
    systemctl(&["stop", &instance.id]);
    reaches(&instance, InstanceState::Stopped).await;
    systemctl(&["start", &instance.id]);
    assert_eq!(reaches(&instance, InstanceState::Running).await.exits, 0);
    systemctl(&["kill", &instance.id]);
    reaches(&instance, InstanceState::GaveUp).await;
    systemctl(&["start", &instance.id]);
    running(&instance).await;
    stop(instance).await;
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn limits_hold_without_the_agent_and_orphans_leave_nothing() {
    let mut fixture = Fixture::on_systemd();
    let socket = fixture.open(any_port("http")).await;
    let _waiting = connect(&socket).await;
    let program = Program { restarts_max: Some(2), ..fixture.script("echo x >>runs; exit 1") };
    let id = fixture.runner.start(program.clone(), vec![socket]).await.expect("starts").id;
    let hook = fixture.script(&format!("echo $$ >hook; {STAY}"));
    let pid = tokio::select! {
        end = fixture.runner.run_once("backup", hook, Duration::from_secs(3)) => panic!("{end:?}"),
        pid = fixture.read("hook") => pid,
    };
    until_async("the end of the hook", || !is_alive(&pid)).await;

    fixture.restart_agent();
    reaches(
        &fixture.runner.adopt(id.clone(), program, Vec::new()).await.expect("adopted"),
        InstanceState::GaveUp,
    )
    .await;
    assert_eq!(fixture.read("runs").await, "x\nx\nx");
    fixture.restart_agent();
    assert_eq!(fixture.runner.remove_orphans().await, 1);
    let own = format!("*{}*", id.rsplit('.').nth(1).expect("a tag"));
    until_async("no units", || systemctl(&["list-units", "--all", "--no-legend", &own]).is_empty()).await;
    assert_eq!(run("find", &["/run/systemd", "-ignore_readdir_race", "-name", &own]), "");
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn reloads_and_restarts_of_systemd_and_dbus_change_nothing() {
    let fixture = Fixture::alone_on_systemd();
    let sockets = two_on_one_port(&fixture).await;
    let instances = [fixture.serve("1", &sockets[0]).await, fixture.serve("2", &sockets[1]).await];
    for (exits, command) in (1..).zip([&["daemon-reload"][..], &["daemon-reexec"], &["restart", "dbus"]]) {
        systemctl(command);
        for (instance, socket) in instances.iter().zip(&sockets) {
            let status = crash(instance).await;
            assert_eq!(status.exits, exits, "{command:?}");
            let inherited = std::fs::read_link(format!("/proc/{}/fd/3", status.pid.expect("runs")));
            assert_eq!(inherited.expect("open"), identity(socket), "{command:?}");
        }
    }
    for (instance, socket) in instances.into_iter().zip(sockets) {
        stop(instance).await;
        fixture.runner.close_socket(socket).await;
    }
}

#[tokio::test]
#[ignore = "measurement"]
async fn a_hundred_components_start_at_once() {
    let fixture = Fixture::alone_on_systemd();
    let start = async |number: u32| {
        let runner = runner(&format!("web-{number}"), fixture.data.path());
        let socket = Arc::new(runner.open_socket(any_port("http")).await.expect("opens"));
        let instance = runner.start(fixture.script(STAY), vec![Arc::clone(&socket)]).await.expect("starts");
        running(&instance).await;
        (runner, socket, instance)
    };
    let began = Instant::now();
    let all = futures::future::join_all((0..100).map(start)).await;
    println!("all started in {:?}", began.elapsed());
    let mut times = [Duration::ZERO; 3];
    for (runner, socket, old) in all {
        let began = Instant::now();
        let new = runner.start(fixture.script(STAY), vec![Arc::clone(&socket)]).await.expect("starts");
        running(&new).await;
        times[0] += began.elapsed();
        let began = Instant::now();
        stop(old).await;
        times[1] += began.elapsed();
        let began = Instant::now();
        assert_eq!(crash(&new).await.exits, 1);
        times[2] += began.elapsed();
        stop(new).await;
        runner.close_socket(socket).await;
    }
    println!("mean start, stop, restart: {:?}", times.map(|time| time / 100));
}
