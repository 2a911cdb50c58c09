//! A complete fleet on loopback: keys, policy, census, and one agent process per node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_api::Client;
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Signing;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::census::enrol;
use groundswell_release::fleet::{FleetDirectory, KeyStorage, NewRole};
use groundswell_release::problem::Problem;
use tokio::time::{Instant, sleep};

use super::machine::{ComponentSection, Machine, shut_down_all};
use super::publisher::valid_until;

const BOOTSTRAP_NODES: usize = 3;
/// Links that a node needs to count as ready. Smaller fleets must be fully meshed.
const READY_LINKS: usize = 8;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The fleet's documents and machines. Dropping it shuts down all agents and kills any services left over.
#[derive(Debug)]
pub struct Fleet {
    binary: PathBuf,
    directory: FleetDirectory,
    machines: Vec<Machine>,
}

impl Fleet {
    /// Creates and enrols `count` machines under `root`, without starting them. `components` gives each machine's
    /// components.
    pub fn create(
        root: &Path,
        binary: &Path,
        count: usize,
        components: impl Fn(&Machine) -> Vec<ComponentSection>,
    ) -> Result<Self, Problem> {
        let directory = FleetDirectory::at(&root.join("fleet"));
        let roles: Vec<NewRole> = RoleName::ALL
            .into_iter()
            .map(|role| NewRole { role, keys: 1, trusted: Vec::new(), threshold: 1 })
            .collect();
        let (mut bundle, _) = directory.create("demo", &roles, valid_until(), &KeyStorage::default())?;
        let mut machines = Vec::new();
        for number in 1..=count {
            machines.push(Machine::new(root, &format!("n{number:02}"))?);
        }
        let enrolments: Vec<Enrolment> = machines.iter().map(|machine| enrolment(machine.node())).collect();
        enrol(&mut bundle, &enrolments, AgentVersion::FIRST, &directory.read_keys()?)?;
        bundle.write(&directory.bundle_path())?;
        let fleet = Self { binary: binary.to_owned(), directory, machines };
        for machine in &fleet.machines {
            let file =
                machine.agent_file(&fleet.directory.bundle_path(), fleet.bootstrap(), components(machine));
            machine.configure(&file)?;
        }
        Ok(fleet)
    }

    /// Addresses of the bootstrap peers, from which nodes discover the rest.
    pub fn bootstrap(&self) -> Vec<String> {
        self.machines.iter().take(BOOTSTRAP_NODES).map(Machine::peer_address).collect()
    }

    /// The fleet's keys and documents.
    pub fn directory(&self) -> &FleetDirectory {
        &self.directory
    }

    pub fn machines(&self) -> &[Machine] {
        &self.machines
    }

    pub fn machine(&mut self, index: usize) -> &mut Machine {
        &mut self.machines[index]
    }

    pub fn index_of(&self, node: &NodeId) -> Option<usize> {
        self.machines.iter().position(|machine| machine.node() == *node)
    }

    pub fn client(&self, index: usize) -> Client {
        self.machines[index].client()
    }

    pub fn start(&mut self, index: usize) -> Result<(), Problem> {
        self.machines[index].start(&self.binary)
    }

    pub fn start_all(&mut self) -> Result<(), Problem> {
        self.machines.iter_mut().try_for_each(|machine| machine.start(&self.binary))
    }

    /// Shuts down all agents gracefully and kills any services left over.
    pub fn shut_down(&mut self) {
        shut_down_all(&mut self.machines);
    }

    /// Statuses by machine index; `None` for an agent that does not answer.
    pub async fn statuses(&self) -> Vec<Option<AgentStatus>> {
        let ask = |machine: &Machine| {
            let client = machine.client();
            async move { client.status().await.ok() }
        };
        futures::future::join_all(self.machines.iter().map(ask)).await
    }

    /// Waits until every agent has enough links and may sign. `progress` receives the number of ready agents.
    ///
    /// Fails on timeout or if an agent exits, naming the agent and its log.
    pub async fn wait_until_ready(
        &mut self,
        timeout: Duration,
        mut progress: impl FnMut(usize),
    ) -> Result<(), Problem> {
        let deadline = Instant::now() + timeout;
        let links = (self.machines.len() - 1).min(READY_LINKS) as u64;
        loop {
            let statuses = self.statuses().await;
            let unready = |status: &Option<AgentStatus>| {
                status
                    .as_ref()
                    .is_none_or(|status| status.node.signing != Signing::Yes || status.counters.links < links)
            };
            let waiting: Vec<usize> = (0..statuses.len()).filter(|at| unready(&statuses[*at])).collect();
            progress(statuses.len() - waiting.len());
            let Some(first) = waiting.first() else { return Ok(()) };
            self.check_running()?;
            if Instant::now() >= deadline {
                return Err(self.not_ready(*first, statuses[*first].as_ref()));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Fails if an agent has exited, quoting the last line of its log.
    pub fn check_running(&mut self) -> Result<(), Problem> {
        for machine in &mut self.machines {
            if let Some(status) = machine.process().and_then(super::process::AgentProcess::exit_status) {
                let log = machine.log();
                let last = last_line(&log);
                return Err(Problem::local(
                    format!("the agent {} has ended", machine.name()),
                    format!("{status}; its last words: {last}"),
                    format!("see {}", log.display()),
                ));
            }
        }
        Ok(())
    }

    fn not_ready(&self, index: usize, status: Option<&AgentStatus>) -> Problem {
        let machine = &self.machines[index];
        let why = match status {
            None => "it does not answer".to_owned(),
            Some(status) => {
                format!(
                    "it has {} links, and its signing is {:?}",
                    status.counters.links, status.node.signing
                )
            }
        };
        Problem::local(
            format!("the agent {} is not ready", machine.name()),
            why,
            format!("see {}", machine.log().display()),
        )
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.shut_down();
    }
}

/// An always-on node without special labels.
pub fn enrolment(node: NodeId) -> Enrolment {
    Enrolment {
        node,
        zone: "local".to_owned(),
        ring: "production".to_owned(),
        class: "demo".to_owned(),
        elector: true,
        description: Description::default(),
    }
}

fn last_line(log: &Path) -> String {
    let text = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    text.lines().rfind(|line| !line.trim().is_empty()).unwrap_or("(none)").to_owned()
}
