//! Releases with a definition, on real agents.

mod boot;
mod catching_up;
mod checks;
mod definitions;
mod healing;
mod limits;
mod maintenance;
mod many;
mod measuring;
mod models;
mod scaling;
mod settings;
mod state;

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use groundswell_api::components::{Action, ComponentState, ComponentView};
use groundswell_components::record::ComponentRecord;
use groundswell_lab::demo::fleet::Fleet;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::names::ComponentName;
use tempfile::TempDir;

use crate::fixture::{SWELL, tested_runner};

const DEADLINE: Duration = Duration::from_secs(90);
const SLEEPS: &str = "exec sleep 600";

/// Machines with the components `web` and `db`. Commands go to the first.
struct Story {
    fleet: Fleet,
    directory: TempDir,
    /// Lines of the next releases' plans.
    plan: &'static str,
}

impl Story {
    /// `web` holds more lines for that component in `agent.toml`.
    async fn begin(machines: usize, web: &str) -> Self {
        let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("directory");
        let mut fleet =
            Fleet::create(directory.path(), Path::new(SWELL), machines, |_: &_| Vec::new()).expect("a fleet");
        let runner = serde_json::to_string(&tested_runner()).expect("a name");
        for machine in fleet.machines() {
            let config = machine.directory().join("agent.toml");
            let mut text = read(&config).replace("component = []", "");
            text.extend(
                ["db", "web"].map(|name| format!("\n[[component]]\nname = '{name}'\nrunner = {runner}\n")),
            );
            std::fs::write(config, text + web).expect("written");
        }
        fleet.start_all().expect("agents");
        fleet.wait_until_ready(DEADLINE, |_| {}).await.expect("agents that are ready");
        Self { fleet, directory, plan: "trial_s = 2" }
    }

    /// Publishes a tree whose program is the shell script `server`.
    fn publish(&self, component: &str, version: &str, server: &str, definition: &str) {
        self.publish_with("", component, version, server, definition);
    }

    /// `flags` go to `sign` and `publish`, each after a space.
    fn publish_with(&self, flags: &str, component: &str, version: &str, server: &str, definition: &str) {
        let name = self.build(component, version, server, definition);
        self.sign_and_publish(&name, flags);
    }

    fn sign_and_publish(&self, name: &str, flags: &str) {
        self.swell(&format!("release sign {name}.release --key KEY --dir FLEET{flags}"));
        self.swell(&format!("release publish {name}.release --socket SOCKET{flags}"));
    }

    /// Returns the name of its directory, without `.release`.
    fn build(&self, component: &str, version: &str, server: &str, definition: &str) -> String {
        let name = format!("{component}-{version}");
        let tree = self.directory.path().join(&name);
        std::fs::create_dir_all(&tree).expect("tree");
        let bake = if self.plan.contains("bake_s") { "" } else { "bake_s = 0" };
        let plan = format!(
            "ladder = [{{ permille = 1000 }}]\n{bake}\nbeacon_ms = 500\nrevert_spread_s = 0\n{}",
            self.plan
        );
        for (file, text) in [
            ("server", format!("#!/bin/sh\n# {name}\n{server}\n")),
            ("service.toml", format!("version = '{version}'")),
            ("component.toml", format!("run = ['./server']\n{definition}")),
            ("../plan.toml", plan),
        ] {
            if file.starts_with("..") || !tree.join(file).exists() {
                std::fs::write(tree.join(file), text).expect("written");
            }
        }
        std::fs::set_permissions(tree.join("server"), std::fs::Permissions::from_mode(0o755))
            .expect("executable");
        self.swell(&format!("release build --component {component} --release-version {version} --tree {name} --plan plan.toml --out {name}.release --dir FLEET --socket SOCKET"));
        name
    }

    /// For a version that is published next. They take the place of its usual files.
    fn add_files(&self, component: &str, version: &str, files: &[(&str, &str)]) {
        let tree = self.directory.path().join(format!("{component}-{version}"));
        std::fs::create_dir_all(&tree).expect("tree");
        files.iter().for_each(|(file, text)| std::fs::write(tree.join(file), text).expect("written"));
    }

    async fn until_stopped(&self, version: &str) -> RolloutStatus {
        self.until("a stop", async || {
            let rollouts = self.fleet.client(0).status().await.ok()?.node.rollouts;
            rollouts.into_iter().find(|one| one.version == version && one.stopped_why.is_some())
        })
        .await
    }

    /// Publishes, and waits until the rollout is complete.
    async fn release(&self, component: &str, version: &str, server: &str, definition: &str) {
        self.publish(component, version, server, definition);
        self.until_confirmed(component, version).await;
    }

    async fn until_confirmed(&self, component: &str, version: &str) {
        self.until("a confirmed version", async || {
            let status = self.fleet.client(0).status().await.ok()?;
            let found =
                status.node.components.into_iter().find(|found| found.component.as_str() == component)?;
            found.installed.anchor.filter(|anchor| anchor.version == version)
        })
        .await;
    }

    fn swell(&self, line: &str) -> String {
        let bundle = self.fleet.directory().bundle_path();
        let fleet = bundle.parent().expect("the fleet's directory");
        let words = line.split(' ').map(|word| match word {
            "FLEET" => fleet.to_owned(),
            "KEY" => fleet.join("keys/release.key"),
            "OPERATOR" => fleet.join("keys/operator.key"),
            "SOCKET" => self.fleet.machines()[0].socket(),
            word => word.into(),
        });
        let output = std::process::Command::new(SWELL)
            .args(words)
            .current_dir(self.directory.path())
            .output()
            .expect("swell runs");
        assert!(output.status.success(), "swell {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    async fn act(&self, component: &str, action: Action) {
        self.fleet
            .client(0)
            .act(&ComponentName::new(component).expect("a name"), &action)
            .await
            .expect("done");
    }

    async fn until<T>(&self, what: &str, look: impl AsyncFn() -> Option<T>) -> T {
        let deadline = Instant::now() + DEADLINE;
        loop {
            if let Some(found) = look().await {
                return found;
            }
            assert!(
                Instant::now() < deadline,
                "timed out: {what}\n{}",
                read(&self.fleet.machines()[0].log())
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    async fn until_web(&self, what: &str, holds: impl Fn(&ComponentView) -> bool) -> ComponentView {
        self.until(what, async || {
            let views = self.fleet.client(0).status().await.ok()?.components;
            views.into_iter().find(|view| view.component.as_str() == "web" && holds(view))
        })
        .await
    }

    /// Returns the pid of its only instance.
    async fn until_web_runs(&self, version: &str) -> u32 {
        let runs = |view: &ComponentView| {
            view.state == ComponentState::Running
                && view.instances.len() == 1
                && view.instances[0].version == version
        };
        self.until_web(version, runs).await.instances[0].pid.expect("a process")
    }

    async fn until_status(&self, words: &str) {
        self.until(words, async || self.swell("status --socket SOCKET").contains(words).then_some(())).await;
    }

    async fn until_history(&self, words: &str) {
        self.until(words, async || {
            ComponentRecord::read(&self.data(""), "web")
                .ok()?
                .history
                .into_iter()
                .find(|entry| entry.what.contains(words))
        })
        .await;
    }

    async fn kill_and_start_agent(&mut self) {
        self.fleet.machine(0).kill();
        self.fleet.start(0).expect("the next agent");
        self.fleet.wait_until_ready(DEADLINE, |_| {}).await.expect("an agent that is ready");
    }

    fn data(&self, path: &str) -> PathBuf {
        self.fleet.machines()[0].directory().join("data").join(path)
    }
}

fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

/// The demo's service on a free port: its address, script and definition.
fn http_service() -> (SocketAddr, String, String) {
    // Outgoing connections come from 127.0.0.1, so they cannot take this port meanwhile.
    let address = TcpListener::bind("127.0.0.9:0").and_then(|free| free.local_addr()).expect("a free port");
    (
        address,
        format!("exec {SWELL} demo-service ."),
        format!("ports = {{ http = '{address}' }}\nready = {{ http = '/health' }}\n"),
    )
}
