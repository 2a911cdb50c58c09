//! Runs the console against a fake fleet over a real socket, for work on the screen layout.
//!
//! ```text
//! cargo run -p groundswell-console --example console_preview -- serve /tmp/preview.sock
//! cargo run -p groundswell-console --example console_preview -- show /tmp/preview.sock
//! ```
//! The fleet alternates between good and bad releases.

#[path = "../src/sample.rs"]
mod sample;

use std::error::Error;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use groundswell_api::messages::{AgentStatus, Counters, SwarmView};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_console::ConsoleOptions;
use groundswell_daemon::control::server::Server;
use groundswell_daemon::control::{Backend, EventLog, EventStream, ImportError};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::node::event::{Event, Refusal};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::node::{InputVerdict, Status};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::policy::{RolePlan, create_fleet};
use groundswell_reporting::telemetry::metrics::Metrics;
use groundswell_running::own_usage;
use groundswell_units::clock::unix_ms;
use tokio::io::AsyncRead;
use tokio_util::sync::CancellationToken;

use sample::SampleFleet;

const STEP: Duration = Duration::from_millis(700);

#[derive(Clone)]
struct Preview {
    scenario: Arc<Mutex<SampleFleet>>,
    bundle: FleetBundle,
    log: EventLog,
    metrics: Metrics,
    started_unix_ms: u64,
}

impl Preview {
    fn with_scenario<T>(&self, act: impl FnOnce(&mut SampleFleet) -> T) -> T {
        act(&mut self.scenario.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn emit(&self, events: Vec<Event>) {
        for event in events {
            self.metrics.observe(&event);
            self.log.push(event);
        }
    }

    async fn run_releases(self) {
        for sequence in 3..=u64::MAX {
            let version = format!("1.{}.0", sequence - 1);
            let bad = sequence % 2 == 0;
            self.emit(self.with_scenario(|scenario| scenario.publish(&version, sequence, bad)));
            while !self.with_scenario(|scenario| scenario.is_idle()) {
                tokio::time::sleep(STEP).await;
                self.emit(self.with_scenario(SampleFleet::step));
            }
            tokio::time::sleep(STEP * 6).await;
        }
    }
}

#[async_trait::async_trait]
impl Backend for Preview {
    async fn status(&self) -> AgentStatus {
        let usage = own_usage::usage().unwrap_or_default();
        let counters = Counters { resident_bytes: usage.resident_bytes, ..Counters::default() };
        self.metrics.set_counters(&counters);
        AgentStatus {
            maintenance: Default::default(),
            history: Default::default(),
            receivers: Vec::new(),
            rollbacks: Vec::new(),
            hosts: Vec::new(),
            health: Default::default(),
            membership: Default::default(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pid: std::process::id(),
            started_unix_ms: self.started_unix_ms,
            now_unix_ms: unix_ms(),
            node: self.with_scenario(|scenario| scenario.status.clone()),
            services: Vec::new(),
            written: Vec::new(),
            components: Vec::new(),
            transfers: Vec::new(),
            swarm: SwarmView::default(),
            counters,
        }
    }

    async fn submit(&self, _: SignedFact) -> InputVerdict {
        InputVerdict::Refused(Refusal::MissingParent)
    }

    async fn trust(&self) -> Vec<SignedFact> {
        self.bundle.facts()
    }

    async fn release(&self, _: RolloutId) -> Vec<SignedFact> {
        Vec::new()
    }

    async fn rollouts(&self) -> Vec<RolloutRecord> {
        Vec::new()
    }

    fn events(&self, after: u64) -> EventStream {
        self.log.subscribe(after)
    }

    async fn missing(&self, digests: Vec<Digest>) -> Vec<Digest> {
        digests
    }

    async fn import(
        &self,
        _: Digest,
        _: u64,
        _: &mut (dyn AsyncRead + Send + Unpin),
    ) -> Result<(), ImportError> {
        Err(ImportError::Local("a preview keeps no blobs".to_owned()))
    }

    async fn import_many(&self, blobs: Vec<(Digest, axum::body::Bytes)>) -> Result<(), ImportError> {
        for (digest, content) in blobs {
            self.import(digest, content.len() as u64, &mut &content[..]).await?;
        }
        Ok(())
    }

    fn metrics(&self) -> String {
        self.metrics.render()
    }
}

async fn serve(socket: PathBuf) -> Result<(), Box<dyn Error>> {
    let server = Server::bind(socket, None).await?;
    let key = sample_key();
    let role = |role| RolePlan { role, keys: vec![key.public()], threshold: 1 };
    let bundle = create_fleet("acme", &RoleName::ALL.map(role), 4_000_000_000, &[&key])?;
    let mut generated = SampleFleet::idle(12);
    generated.status.fleet = bundle.fleet();
    let preview = Preview {
        scenario: Arc::new(Mutex::new(generated)),
        bundle,
        log: EventLog::new(),
        metrics: Metrics::new(),
        started_unix_ms: unix_ms(),
    };
    preview.emit(vec![Event::Recovered { boot: 2 }, Event::Census { version: 3, members: 12 }]);
    let stop = CancellationToken::new();
    let serving = tokio::spawn(server.serve(Arc::new(preview.clone()), stop.clone()));
    tokio::select! {
        () = preview.run_releases() => {}
        ended = tokio::signal::ctrl_c() => ended?,
    }
    stop.cancel();
    Ok(serving.await?)
}

fn sample_key() -> KeyPair {
    KeyPair::from_seed(&[9; 32])
}

fn explain(_: &Status, rollout: &RolloutStatus, _: &groundswell_explain::Wording) -> String {
    let open = rollout.open.min(rollout.members);
    let members = rollout.members;
    format!(
        "{} {} has opened {open} of {members} nodes.\n\nThe gate waits for more of them to prove healthy.",
        rollout.component, rollout.version
    )
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut argv = std::env::args().skip(1);
    let verb = argv.next();
    let socket = argv.next().map(PathBuf::from);
    match (verb.as_deref(), socket) {
        (Some("serve"), Some(socket)) => serve(socket).await,
        (Some("show"), Some(socket)) => {
            let no_color = std::env::var_os("NO_COLOR").is_some();
            let options = ConsoleOptions {
                names: Default::default(),
                client: groundswell_api::Client::new(socket),
                reconnect: Arc::new(|| None),
                runner: None,
                no_color,
                explain,
            };
            Ok(groundswell_console::run(options).await?)
        }
        _ => Err("usage: `serve SOCKET` or `show SOCKET`".into()),
    }
}
