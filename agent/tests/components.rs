//! Tests components under a real agent: port conflicts, agent restarts and configuration reloads.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use groundswell_api::messages::ServiceView;
use groundswell_lab::demo::fleet::Fleet;
use groundswell_lab::demo::machine::ComponentSection;
use groundswell_lab::demo::publisher::{Draft, blocking, build_and_sign, publish_to_agent};
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::version::AgentVersion;
use tempfile::TempDir;

const SWELL: &str = env!("CARGO_BIN_EXE_swell");
const DEADLINE: Duration = Duration::from_secs(60);

/// One machine, its agent, and two services.
struct Fixture {
    fleet: Fleet,
    directory: TempDir,
}

impl Fixture {
    /// `web` is a script without ports, `shop` the demo's service on this address.
    async fn start(shop: SocketAddr) -> Self {
        let directory = tempfile::Builder::new().prefix("gsw-").tempdir().expect("directory");
        let service = |name: &str, run: &[&str]| ComponentSection {
            name: name.to_owned(),
            run: run.iter().map(|word| (*word).to_owned()).collect(),
            ..ComponentSection::default()
        };
        let components = |_: &_| {
            let listen = vec![shop.to_string()];
            let shop = service("shop", &[SWELL, "demo-service", "."]);
            vec![service("web", &["./server"]), ComponentSection { listen, ..shop }]
        };
        let mut fleet = Fleet::create(directory.path(), Path::new(SWELL), 1, components).expect("a fleet");
        fleet.start_all().expect("an agent");
        fleet.wait_until_ready(DEADLINE, |_| {}).await.expect("an agent that is ready");
        Self { fleet, directory }
    }

    /// Releases the first version of a component.
    async fn release(&self, component: &str) {
        let tree = self.directory.path().join("tree").join(component);
        std::fs::create_dir_all(&tree).expect("tree");
        std::fs::write(tree.join("service.toml"), "version = \"1\"\n").expect("settings");
        let server = tree.join("server");
        std::fs::write(&server, "#!/bin/sh\necho \"$COLOUR\" > colour\nexec sleep 600\n").expect("server");
        std::fs::set_permissions(&server, std::fs::Permissions::from_mode(0o755)).expect("executable");
        let plan = Plan {
            ladder: vec![Rung::Permille(1_000)],
            trial_s: 1,
            bake_s: 0,
            stage_s: 10,
            hold_s: 60,
            beacon_ms: 500,
            ..Plan::default()
        };
        let draft = Draft {
            component: ComponentName::new(component).expect("a valid name"),
            kind: ComponentKind::Application,
            version: "1".to_owned(),
            tree,
            from: Vec::new(),
            sequence: 1,
            plan,
            needs_agent: AgentVersion::FIRST,
            out: self.directory.path().join(format!("release-{component}")),
        };
        let directory = self.fleet.directory().clone();
        let release = blocking(move || build_and_sign(&directory, &draft)).await.expect("a release");
        publish_to_agent(&release, &self.fleet.client(0)).await.expect("published");
    }

    /// Polls until the component's status satisfies `holds`.
    async fn until(&self, component: &str, what: &str, holds: impl Fn(&ServiceView) -> bool) -> ServiceView {
        let deadline = Instant::now() + DEADLINE;
        let mut last = None;
        while Instant::now() < deadline {
            if let Ok(status) = self.fleet.client(0).status().await {
                last = status.services.into_iter().find(|service| service.component.as_str() == component);
                if let Some(view) = last.take_if(|view| holds(view)) {
                    return view;
                }
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let log = std::fs::read_to_string(self.fleet.machines()[0].log()).unwrap_or_default();
        panic!("timed out: {what}: {last:?}\n{log}");
    }

    /// Waits for a line of `swell status` with this prefix.
    async fn status_line(&self, start: &str) -> String {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let socket = self.fleet.machines()[0].socket();
            let output =
                Command::new(SWELL).args(["status", "--socket"]).arg(socket).output().expect("swell runs");
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            if let Some(line) = text.lines().find(|line| line.starts_with(start)) {
                return line.to_owned();
            }
            assert!(Instant::now() < deadline, "no line begins with {start:?}:\n{text}");
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    /// Builds the component's next version with `--socket` and returns the output.
    fn build_next(&self, component: &str) -> String {
        let root = self.directory.path();
        let bundle = self.fleet.directory().bundle_path();
        let mut command = Command::new(SWELL);
        command.args(["release", "build", "--release-version", "2", "--component", component, "--tree"]);
        command.arg(root.join("tree").join(component)).arg("--out").arg(root.join("next"));
        command.arg("--dir").arg(bundle.parent().expect("the fleet's directory"));
        let output =
            command.arg("--socket").arg(self.fleet.machines()[0].socket()).output().expect("swell runs");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.fleet.machines()[0].directory().join(name)
    }
}

fn free_address() -> SocketAddr {
    TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr()).expect("a free port")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn component_waits_for_a_busy_port_without_blocking_others() {
    let stranger = TcpListener::bind("127.0.0.1:0").expect("bind");
    let address = stranger.local_addr().expect("address");
    let fixture = Fixture::start(address).await;
    let named = format!("{address} is in use");
    let lacks = |view: &ServiceView| view.waits.as_ref().is_some_and(|why| why.contains(&named));
    fixture.until("shop", "it says what it waits for", lacks).await;
    fixture.release("web").await;
    fixture.until("web", "the other one runs", |view| view.running).await;
    assert!(fixture.status_line("waits   shop: ").await.contains(&named));
    assert!(fixture.status_line("writes  web 1 ").await.contains(": colour. "), "it writes beside itself");
    assert!(fixture.build_next("web").contains("warning: web 1 writes into its version's folder: colour. "));
    fixture.release("shop").await;
    fixture.until("shop", "it still waits", lacks).await;
    drop(stranger);
    fixture.until("shop", "it runs once the port is free", |view| view.running && view.waits.is_none()).await;
    TcpStream::connect(address).expect("it serves");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_survive_an_agent_restart_and_reload_applies_new_settings() {
    let address = free_address();
    let mut fixture = Fixture::start(address).await;
    let refused = TcpStream::connect(address).expect_err("there is no version yet");
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
    let mut before = Vec::new();
    for component in ["web", "shop"] {
        fixture.release(component).await;
        before.push(fixture.until(component, "it runs", |view| view.running).await);
    }
    fixture.fleet.machine(0).kill();
    TcpStream::connect(address).expect("it serves without an agent");
    fixture.fleet.start(0).expect("the next agent");
    for view in &before {
        let after = fixture.until(view.component.as_str(), "it runs on", |view| view.running).await;
        assert_eq!(after, *view, "the same process, never ended");
    }

    // An invalid configuration changes nothing; a valid one restarts only the changed component.
    let (config, client) = (fixture.file("agent.toml"), fixture.fleet.client(0));
    let written = std::fs::read_to_string(&config).expect("the configuration");
    std::fs::write(&config, format!("{written}\nusre = \"www-data\"\n")).expect("written");
    let error = client.reload().await.expect_err("an unknown field");
    assert!(error.to_string().contains("usre"), "{error}");
    std::fs::write(&config, written.replacen("run = [", "run = [\"./strat\", ", 1)).expect("written");
    let error = client.reload().await.expect_err("the version that runs has no such program");
    assert!(error.to_string().contains("no ./strat"), "{error}");
    let green = "name = \"web\"\nenvironment = { COLOUR = \"green\" }\n";
    let written =
        written.replacen("name = \"web\"\n", green, 1).replacen("level = \"info\"", "level = \"warn\"", 1);
    std::fs::write(&config, written).expect("written");
    let reloaded = client.reload().await.expect("taken");
    assert_eq!(
        (reloaded.changed, reloaded.restart),
        (vec!["component web".to_owned()], vec!["log".to_owned()])
    );
    let other = |view: &ServiceView| view.running && view.pid != before[0].pid;
    fixture.until("web", "it is restarted", other).await;
    let colour =
        std::fs::read_to_string(fixture.file("data/components/web/active/colour")).expect("its output");
    assert_eq!(colour.trim(), "green");
    assert_eq!(fixture.until("shop", "it runs on", |view| view.running).await, before[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_reuses_files_of_another_component() {
    let mut fixture = Fixture::start(free_address()).await;
    fixture.release("web").await;
    fixture.until("web", "it runs", |view| view.running).await;
    fixture.fleet.machine(0).kill();
    // Simulates the blob cleanup an hour after publishing.
    std::fs::remove_dir_all(fixture.file("data/blobs")).expect("removed");
    fixture.fleet.start(0).expect("the next agent");
    fixture.until("web", "it runs on", |view| view.running).await;
    fixture.release("shop").await;
    fixture.until("shop", "it is built from the same files", |view| view.running).await;
}
