//! One machine with a real agent and the component `web`, driven through the command line.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use groundswell_lab::demo::fleet::Fleet;
use groundswell_lab::demo::machine::ComponentSection;
use serde_json::Value;
use tempfile::TempDir;

const SWELL: &str = env!("CARGO_BIN_EXE_swell");
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);
const DEFINITION: &str = r#"
kind = "application"
run = ["./server"]
instances = { min = 1, max = 3 }
"#;
const PLAN: &str =
    "ladder = [{ permille = 1000 }]\ntrial_s = 1\nbake_s = 0\nstage_s = 10\nhold_s = 60\nbeacon_ms = 500";

pub(crate) struct Machine {
    pub(crate) fleet: Fleet,
    directory: TempDir,
}

impl Machine {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("directory");
        let web = |_: &_| vec![ComponentSection { name: "web".to_owned(), ..ComponentSection::default() }];
        let mut fleet = Fleet::create(directory.path(), Path::new(SWELL), 1, web).expect("a fleet");
        // The tests must not make units on a machine that has systemd.
        let config = fleet.machines()[0].directory().join("agent.toml");
        let text = fs::read_to_string(&config).expect("the configuration");
        fs::write(
            config,
            text.replacen("name = \"web\"\n", "name = \"web\"\nrunner = \"agent\"\nkeep.versions = 2\n", 1),
        )
        .expect("written");
        fleet.start_all().expect("an agent");
        fleet.wait_until_ready(DEADLINE, |_| {}).await.expect("an agent that is ready");
        Self { fleet, directory }
    }

    /// The files of the next release.
    pub(crate) fn tree(&self) -> PathBuf {
        self.directory.path().join("tree")
    }

    pub(crate) fn data(&self, path: &str) -> PathBuf {
        self.fleet.machines()[0].directory().join("data").join(path)
    }

    pub(crate) fn write(&self, path: &str, content: &str, mode: u32) {
        let path = self.tree().join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("folder");
        fs::write(&path, content).expect("file");
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("mode");
    }

    /// Publishes version `NUMBER.0`, which prints one line in colour.
    pub(crate) fn publish(&self, number: u32) {
        self.write("component.toml", DEFINITION, 0o644);
        let script = format!("#!/bin/sh\nprintf '\\033[31mhello {number}\\n'\nexec sleep 600\n");
        self.write("server", &script, 0o755);
        fs::write(self.directory.path().join("plan.toml"), PLAN).expect("plan");
        for line in [
            format!(
                "build --component web --release-version {number}.0 --tree tree --plan plan.toml --out r{number}"
            ),
            format!("sign r{number} --key fleet/keys/release.key"),
            format!("publish r{number}"),
        ] {
            let output = self.command(&format!("release {line}")).output().expect("swell runs");
            assert!(output.status.success(), "{output:?}");
        }
    }

    pub(crate) async fn install(&self, number: u32) {
        self.publish(number);
        self.until_confirmed(number).await;
    }

    pub(crate) async fn until_confirmed(&self, number: u32) {
        let is_it = |line: &str| line.starts_with(&format!("{number}.0 ")) && line.contains(" yes ");
        self.until("component history web", |text| text.lines().any(is_it)).await;
    }

    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = Command::new(SWELL);
        command.args(line.split(' ')).env("SWELL_SOCKET", self.fleet.machines()[0].socket());
        command.current_dir(self.directory.path());
        command
    }

    /// Checks the exit code, and returns all output.
    #[track_caller]
    pub(crate) fn run(&self, line: &str, code: i32) -> String {
        let output = self.command(line).output().expect("swell runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        println!("$ swell {line}\n{text}");
        assert_eq!(output.status.code(), Some(code));
        text
    }

    /// Checks that the output has each part, whatever the widths of its columns.
    #[track_caller]
    pub(crate) fn says(&self, line: &str, code: i32, parts: &[&str]) {
        let text = self.run(line, code).split_whitespace().collect::<Vec<_>>().join(" ");
        for part in parts {
            assert!(text.contains(part), "it does not say {part:?}");
        }
    }

    pub(crate) fn json(&self, line: &str) -> Value {
        let output = self.command(line).arg("--json").output().expect("swell runs");
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
    }

    /// Repeats a command until its output satisfies `holds`.
    pub(crate) async fn until(&self, line: &str, holds: impl Fn(&str) -> bool) {
        let began = Instant::now();
        loop {
            let output = self.command(line).output().expect("swell runs");
            if holds(&String::from_utf8_lossy(&output.stdout)) {
                return;
            }
            assert!(began.elapsed() < DEADLINE, "timed out: {line}: {output:?}\n{}", self.log());
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.fleet.machines()[0].log()).unwrap_or_default()
    }
}
