//! Three real agents with the components `schema` and `web`, and an operator's folder.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use groundswell_lab::demo::fleet::Fleet;
use groundswell_lab::demo::machine::ComponentSection;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::rollback::Past;
use serde_json::Value;
use tempfile::TempDir;

const SWELL: &str = env!("CARGO_BIN_EXE_swell");
const DEADLINE: Duration = Duration::from_secs(90);
pub(crate) const QUICK_PLAN: &str =
    "ladder = [{ permille = 1000 }]\ntrial_s = 1\nbake_s = 0\nstage_s = 30\nhold_s = 120\nbeacon_ms = 500\n";
pub(crate) const KEY: &str = "--key fleet/keys/release.key";

pub(crate) struct Operator {
    pub(crate) fleet: Fleet,
    directory: TempDir,
}

impl Operator {
    /// The agents do not run yet.
    pub(crate) fn offline() -> Self {
        let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("directory");
        let component =
            |name: &str| ComponentSection { name: name.to_owned(), ..ComponentSection::default() };
        let fleet =
            Fleet::create(directory.path(), Path::new(SWELL), 3, |_| ["schema", "web"].map(component).into());
        let operator = Self { fleet: fleet.expect("a fleet"), directory };
        operator.write("plan.toml", QUICK_PLAN);
        operator
    }

    pub(crate) async fn start() -> Self {
        let mut operator = Self::offline();
        operator.start_agents().await;
        operator
    }

    pub(crate) async fn start_agents(&mut self) {
        self.fleet.start_all().expect("agents");
        self.fleet.wait_until_ready(DEADLINE, |_| {}).await.expect("agents that are ready");
        let began = Instant::now();
        while self
            .fleet
            .client(0)
            .status()
            .await
            .expect("a status")
            .node
            .members
            .iter()
            .any(|one| one.agent.is_none())
        {
            assert!(began.elapsed() < DEADLINE, "the agents' versions stay unknown");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(crate) fn write(&self, name: &str, content: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("a folder")).expect("folder");
        fs::write(path, content).expect("file");
    }

    /// Writes a tree of plain files with these needs, and returns the command that builds `COMPONENT-VERSION.release`.
    pub(crate) fn building(&self, component: &str, version: &str, needs: &str) -> String {
        self.write(&format!("{component}/version"), version);
        self.write(&format!("{component}/component.toml"), &format!("kind = 'config'\nneeds = '{needs}'\n"));
        format!(
            "release build --component {component} --release-version {version} --tree {component} --plan plan.toml"
        )
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(SWELL);
        command.args(line.split_whitespace()).current_dir(self.directory.path()).env_remove("SWELL_SOCKET");
        let first = &self.fleet.machines()[0];
        command.envs(first.pid().map(|_| ("SWELL_SOCKET", first.socket())));
        command
    }

    /// Checks the exit code, and that the output has each part, whatever the widths of its columns.
    #[track_caller]
    pub(crate) fn says(&self, line: &str, code: i32, parts: &[&str]) -> String {
        let output = self.command(line).output().expect("swell runs");
        let text = String::from_utf8([output.stderr, output.stdout].concat()).expect("text");
        println!("$ swell {line}\n{text}");
        assert_eq!(output.status.code(), Some(code));
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for part in parts {
            assert!(words.contains(part), "it does not say {part:?}");
        }
        text
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        let output = self.command(line).arg("--json").output().expect("swell runs");
        assert!(output.status.success(), "{line}: {output:?}");
        serde_json::from_slice(&output.stdout).expect("JSON")
    }

    /// Waits until the component's newest release has this version, is done, runs everywhere and can be rolled back.
    pub(crate) async fn until_done(&self, component: &str, version: &str) {
        let began = Instant::now();
        for index in 0..self.fleet.machines().len() {
            let client = self.fleet.client(index);
            loop {
                let node = client.status().await.expect("a status").node;
                let newest = node.rollouts.iter().rfind(|one| one.component.as_str() == component);
                let installed = node.components.iter().find(|one| one.component.as_str() == component);
                let anchor = installed.and_then(|one| one.installed.anchor.as_ref()).map(|slot| slot.rollout);
                if let Some(one) =
                    newest.filter(|one| one.version == version && one.ending == Some(Ending::Done))
                    && anchor == Some(one.rollout)
                    && client
                        .releases(&one.component)
                        .await
                        .expect("releases")
                        .last()
                        .is_some_and(|last| last.completed)
                {
                    break;
                }
                let log = || fs::read_to_string(self.fleet.machines()[index].log()).unwrap_or_default();
                assert!(
                    began.elapsed() < DEADLINE,
                    "{component} {version} is not done: {newest:?}\n{}",
                    log()
                );
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    /// Waits until all agents have the release in their archive, which they write in the background.
    pub(crate) async fn until_known(&self, component: &str, version: &str) {
        let (began, component) = (Instant::now(), ComponentName::new(component).expect("a name"));
        let documents = self.fleet.directory().read_bundle().expect("the fleet's documents");
        for client in (0..self.fleet.machines().len()).map(|index| self.fleet.client(index)) {
            while Past::verify(&component, &client.releases(&component).await.unwrap_or_default(), &documents)
                .named(version, &Default::default())
                .is_err()
            {
                assert!(began.elapsed() < DEADLINE, "{component} {version} is not archived");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }

    /// Signs and publishes a release or bundle.
    pub(crate) fn publish(&self, directory: &str) {
        self.says(&format!("release sign {directory} {KEY}"), 0, &[]);
        self.says(&format!("release publish {directory}"), 0, &["published"]);
    }
}
