//! What is signed and published is what the operator has agreed to, once, and with no more keys than it takes.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;

use groundswell_operations::context::{Choices, Context};
use groundswell_operations::delivery::Deliver;
use groundswell_operations::operation::Operation;
use groundswell_release::observer::Unobserved;
use groundswell_release::problem::Problem;

use super::steps::{KEY, QUICK_PLAN, begin, building, until_done};
use crate::support::{Fleet, SWELL};

/// Runs its arguments on a terminal, whose keyboard and screen are its own input and output.
const TERMINAL: &str = "import os, pty, signal, sys
signal.alarm(180)
sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";

fn on_terminal(fleet: &Fleet, line: &str) -> Child {
    let swell = fleet.command(line);
    let mut terminal = Command::new("python3");
    terminal.args(["-c", TERMINAL, SWELL]).args(swell.get_args()).current_dir(fleet.path(""));
    for (name, value) in swell.get_envs() {
        match value {
            Some(value) => terminal.env(name, value),
            None => terminal.env_remove(name),
        };
    }
    terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("python3 runs")
}

/// Returns what the terminal shows up to the next question.
fn until_question(terminal: &mut Child) -> String {
    let screen = terminal.stdout.as_mut().expect("it is piped");
    let mut shown = String::new();
    while !shown.contains("[y/N]") {
        let mut bytes = [0; 4096];
        let length = screen.read(&mut bytes).expect("a pipe");
        assert!(length > 0, "it has ended without a question: {shown}");
        shown += &String::from_utf8_lossy(&bytes[..length]);
    }
    shown
}

fn agree(terminal: &mut Child) {
    terminal.stdin.as_mut().expect("it is piped").write_all(b"y\n").expect("a pipe");
}

#[test]
fn a_plan_that_changes_during_its_question_is_shown_and_asked_about_again() {
    let fleet = begin();
    building(&fleet, "web", "1", "");
    let mut terminal = on_terminal(&fleet, "deploy web --component web --plan plan.toml --detach");
    let first = until_question(&mut terminal);
    assert!(!first.contains("by 1 pin"), "{first}");

    fleet.ok("pin web --until 1d --reason audit --key fleet/keys/operator.key");
    agree(&mut terminal);
    let second = until_question(&mut terminal);
    assert!(second.contains("has changed meanwhile") && second.contains("by 1 pin"), "{second}");
    assert!(fleet.status(0).node.rollouts.is_empty());

    agree(&mut terminal);
    let ended = terminal.wait_with_output().expect("an end");
    assert!(ended.status.success(), "{ended:?}");
    fleet.until_status(0, "the release", |status| status.node.rollouts.len() == 1);
}

#[test]
fn a_promotion_is_refused_if_its_source_changes_during_the_question() {
    let fleet = Fleet::joined(&["a", "b"]);
    fleet.write("plan.toml", QUICK_PLAN);
    fleet.ok("fleet enrol a --labels ring=staging");
    fleet.ok("fleet enrol b --labels ring=production");
    let deploy = "deploy web --component web --plan plan.toml";
    for version in ["1", "2"] {
        building(&fleet, "web", version, "");
        fleet.ok(&format!("{deploy} --ring staging --release-version {version} --yes"));
    }

    let mut terminal = on_terminal(&fleet, &format!("{deploy} --ring production --same-as staging"));
    until_question(&mut terminal);
    fleet.ok("rollback web --ring staging --yes");
    agree(&mut terminal);
    let ended = terminal.wait_with_output().expect("an end");
    assert_eq!(ended.status.code(), Some(6), "{ended:?}");
    assert!(String::from_utf8_lossy(&ended.stdout).contains("web has changed in"), "{ended:?}");
}

#[test]
fn an_answer_goes_through_another_member_if_the_agent_has_died_meanwhile() {
    let mut fleet = Fleet::joined(&["a", "b", "c"]);
    fleet.write("plan.toml", QUICK_PLAN);
    fleet.ok("pins @b");
    building(&fleet, "web", "1", "");
    let mut terminal = on_terminal(&fleet, "deploy web --component web --plan plan.toml --detach");
    until_question(&mut terminal);

    fleet.kill("a");
    // The plan may now warn of the dead machine.
    agree(&mut terminal);
    agree(&mut terminal);
    let ended = terminal.wait_with_output().expect("an end");
    assert!(ended.status.success(), "{ended:?}");
    fleet.until_status("b", "the release", |status| status.node.rollouts.len() == 1);
}

#[test]
fn an_agent_that_is_cut_off_from_a_quorum_takes_a_release_only_by_consent() {
    let mut fleet = begin();
    building(&fleet, "web", "1", "");
    let deploy = "deploy web --component web --plan plan.toml --detach --yes";
    fleet.kill(1);
    fleet.until_status(0, "one link", |status| {
        status.node.members.iter().filter(|member| member.linked).count() == 1
    });
    fleet.ok(&format!("{deploy} --dry-run"));

    fleet.kill(2);
    fleet.until_status(0, "no link", |status| status.node.members.iter().all(|member| !member.linked));
    fleet.says(&format!("{deploy} --force"), 6, &["does not reach", "--accept lost-releases"]);
    assert!(fleet.status(0).node.rollouts.is_empty());
    fleet.ok(&format!("{deploy} --accept lost-releases"));
}

#[test]
fn publishing_a_second_time_gives_the_first_outcome_and_needs_no_agent() {
    let mut fleet = begin();
    fleet.ok(&building(&fleet, "web", "1", ""));
    fleet.ok(&format!("release sign web-1.release {KEY}"));
    let choices = Choices {
        socket: Some(fleet.machine(0).socket()),
        dir: Some(fleet.path("fleet")),
        ..Choices::default()
    };
    let context = Context::new(choices, Arc::new(Unobserved), None);
    let deliver = Deliver { release: fleet.path("web-1.release"), egress_permille: None, force: false };
    let mut publication = deliver.gather(&context).unwrap().publication;

    let first = publication.publish(&context).map_err(Problem::from).unwrap();
    assert!(first[0].news);
    until_done(&fleet, "web", "1");
    fleet.kill(0);
    assert_eq!(publication.publish(&context).map_err(Problem::from), Ok(first));
}

#[test]
fn an_edit_of_settings_reports_its_plan_and_takes_as_many_keys_as_must_sign() {
    let fleet = begin();
    fleet.write_all(&[("web/component.toml", "kind = 'config'"), ("web/app.yaml", "pool: 1\n")]);
    let rotate = format!("fleet rotate --socket {}", fleet.machine(0).socket().display());
    fleet.says(&format!("{rotate} --new release"), 0, &["release-2.key"]);

    let options = "--tree web --plan plan.toml --wait";
    let report = fleet.json(&format!("config set pool 2 {options}"));
    assert!(report["outline"]["signs"][0].as_str().unwrap().contains("the release web"), "{report}");
    assert_eq!(fleet.status(0).node.rollouts[0].signed_by.len(), 1);

    fleet.ok(&format!("{rotate} --threshold release=2"));
    std::fs::remove_file(fleet.path("fleet/keys/release-2.key")).unwrap();
    let refused = fleet.run(&format!("config set pool 3 {options}"));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("cannot sign the settings"), "{refused:?}");
    assert_eq!(fleet.read("web/app.yaml"), "pool: 2\n");
}
