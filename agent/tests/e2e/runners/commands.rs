//! Commands that run once, and what any program finds when it starts.

use std::time::Duration;

use super::fixture::*;
use crate::support::DEADLINE;

#[tokio::test]
async fn words_and_variables_arrive_as_they_are() {
    let fixture = Fixture::new();
    let words = ["", ";", "%n %%", "$HOME ${HOME} $$ \\$", "'a' \"b\" `c`", "x\\\nUser=nobody\r\t#é ", "\\"];
    let mut program = fixture.script(r#"printf '[%s]\n' "$0" "$@" "$TEXT" >out"#);
    let shell = fixture.slot.join("sh");
    std::os::unix::fs::symlink("/bin/sh", &shell).expect("link");
    program.command[0] = shell.display().to_string();
    program.command.extend(words.map(str::to_owned));
    program.environment.insert("TEXT".to_owned(), words.concat());
    program.version = words.concat();
    assert_eq!(fixture.runner.run_once("backup", program, DEADLINE).await, Ok(()));
    assert_eq!(fixture.read("out").await, format!("[{}]\n[{}]", words.join("]\n["), words.concat()));
}

#[tokio::test]
async fn secrets_are_files() {
    let fixture = Fixture::new();
    let mut program = fixture.script(r#"cat "$CREDENTIALS_DIRECTORY/token" >out"#);
    program.secrets.insert("token".to_owned(), fixture.slot.join("source"));
    let missing = fixture.runner.run_once("backup", program.clone(), DEADLINE).await.expect_err("no file");
    assert!(missing.exit.contains("source"), "{missing:?}");
    std::fs::write(fixture.slot.join("source"), "sesame\n").expect("secret");
    assert_eq!(fixture.runner.run_once("backup", program, DEADLINE).await, Ok(()));
    assert_eq!(fixture.read("out").await, "sesame");
}

#[tokio::test]
async fn a_failure_has_its_status_and_last_lines() {
    let fixture = Fixture::new();
    let failure = fixture
        .runner
        .run_once("backup", fixture.script("seq 30; exit 4"), DEADLINE)
        .await
        .expect_err("fails");
    assert_eq!(failure.exit, "exit status: 4");
    assert_eq!(failure.last_lines.join(" "), "21 22 23 24 25 26 27 28 29 30");
}

#[tokio::test]
async fn nothing_outlives_a_command_or_its_time() {
    let fixture = Fixture::new();
    let leaves = fixture.script("setsid sleep 300 & echo $! >child");
    assert_eq!(fixture.runner.run_once("backup", leaves, DEADLINE).await, Ok(()));
    assert!(!is_alive(fixture.read("child").await));

    let hangs = fixture.script("sleep 300 & echo $! >child; wait");
    let failure = fixture.runner.run_once("backup", hangs, Duration::from_secs(2)).await.expect_err("hangs");
    assert_eq!(failure.exit, "it did not finish within 2s");
    assert!(!is_alive(fixture.read("child").await));
}
