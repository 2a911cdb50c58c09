//! Units that the machine already has.

use std::path::PathBuf;
use std::time::Duration;

use groundswell_running::service::runner::{InstanceCommand, InstanceState, Program};

use super::fixture::*;

struct Unit {
    name: String,
    file: PathBuf,
}

impl Unit {
    fn new(name: &str, settings: &str) -> Self {
        let name = format!("test-{name}-{}.service", std::process::id());
        let file = PathBuf::from("/run/systemd/system").join(&name);
        std::fs::write(&file, format!("[Service]\n{settings}\n")).expect("unit");
        systemctl(&["daemon-reload"]);
        Self { name, file }
    }

    fn program(&self) -> Program {
        Program { unit: Some(self.name.clone()), grace: Duration::from_millis(300), ..Program::default() }
    }
}

impl Drop for Unit {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.file);
    }
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn a_unit_is_restarted_adopted_and_stopped_but_never_removed() {
    let mut fixture = Fixture::on_systemd();
    let unit = Unit::new("plain", "ExecStart=sleep 300");
    systemctl(&["start", &unit.name]);
    let before = property(&unit.name, "MainPID");
    let pid = running(&fixture.start(unit.program()).await).await;
    assert!(!is_alive(before));

    fixture.restart_agent();
    assert_eq!(fixture.runner.remove_orphans().await, 0);
    let instance =
        fixture.runner.adopt(unit.name.clone(), unit.program(), Vec::new()).await.expect("adopted");
    assert_eq!(running(&instance).await, pid);
    assert_eq!(crash(&instance).await.exits, 1);
    systemctl(&["stop", &unit.name]);
    assert_eq!(reaches(&instance, InstanceState::Stopped).await.exits, 1);
    systemctl(&["start", &unit.name]);
    let pid = running(&instance).await;
    stop(instance).await;
    assert!(!is_alive(pid) && unit.file.exists());
    assert!(fixture.runner.adopt(unit.name.clone(), unit.program(), Vec::new()).await.is_none());
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn the_limit_of_restarts_holds_whatever_the_unit_says() {
    let fixture = Fixture::on_systemd();
    for (name, settings, words) in [
        ("no", "ExecStart=false", "exit status: 1"),
        ("always", "ExecStart=false\nRestart=always\nRestartSec=1", "exit status: 1"),
        ("condition", "ExecStart=true\n[Unit]\nConditionPathExists=/missing", "conditions"),
    ] {
        let unit = Unit::new(name, settings);
        let instance = fixture.start(Program { restarts_max: Some(2), ..unit.program() }).await;
        let status = reaches(&instance, InstanceState::GaveUp).await;
        assert!(status.exits == 3 && format!("{status:?}").contains(words), "{name}: {status:?}");
        stop(instance).await;
    }
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn a_unit_without_a_process_can_be_failed() {
    let fixture = Fixture::on_systemd();
    let unit = Unit::new("once", "Type=oneshot\nRemainAfterExit=yes\nExecStart=true");
    let instance = fixture.start(unit.program()).await;
    reaches(&instance, InstanceState::Running).await;
    instance.commands.send(InstanceCommand::Fail("it hangs".to_owned())).expect("watched");
    until_status(&instance, |status| status.exits == 1 && status.state == InstanceState::Running).await;
    systemctl(&["stop", &unit.name]);
    assert_eq!(reaches(&instance, InstanceState::Stopped).await.exits, 1);
}

#[tokio::test]
#[ignore = "needs systemd"]
async fn a_missing_or_masked_unit_is_explained() {
    let fixture = Fixture::on_systemd();
    let unit = Unit::new("absent", "");
    let error =
        async || fixture.runner.start(unit.program(), Vec::new()).await.expect_err("refused").to_string();
    std::fs::remove_file(&unit.file).expect("removed");
    assert!(error().await.contains("has no unit"));
    systemctl(&["mask", "--runtime", &unit.name]);
    assert!(error().await.contains("systemctl unmask"));
}
