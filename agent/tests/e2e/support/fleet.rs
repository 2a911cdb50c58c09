//! Real agents on loopback, and their operator's folder.

use std::fmt::Display;
use std::net::SocketAddr;
use std::ops::Deref;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use groundswell_api::Client;
use groundswell_api::components::Action;
use groundswell_api::messages::AgentStatus;
use groundswell_lab::demo::fleet::enrolment;
use groundswell_lab::demo::process::kill_services;
use groundswell_lab::demo::publisher::valid_until;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::Signing;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::census::enrol;
use groundswell_release::fleet::{FleetDirectory, KeyStorage, NewRole};
use rustix::process::Signal;

use super::{Machine, Permit, Workspace, block_on, free_address, recordings, runner_line, until};

const BOOTSTRAP_PEERS: usize = 3;
/// An agent of a larger fleet is ready with so many links.
const READY_LINKS: usize = 8;
/// What a fleet whose machines join later is expected to grow to.
const JOINING_AGENTS: usize = 3;
/// Covers the services' grace and an agent's last writes.
const SHUTDOWN_TIME: Duration = Duration::from_secs(6);
const LOG_BYTES_SHOWN: usize = 4_000;

/// A machine's place in its fleet, or its name.
pub(crate) trait Which: Copy + Display {
    fn place_among(self, machines: &[Machine]) -> Option<usize>;
}

impl Which for usize {
    fn place_among(self, machines: &[Machine]) -> Option<usize> {
        (self < machines.len()).then_some(self)
    }
}

impl<T: AsRef<str> + Display + ?Sized> Which for &T {
    fn place_among(self, machines: &[Machine]) -> Option<usize> {
        machines.iter().position(|machine| machine.name() == self.as_ref())
    }
}

/// The fleet directory is `fleet`, and each machine has a folder of its name. Machines become members in one of two ways:
///
/// - [`Self::enrolled`] writes the census and each `agent.toml`, which is quick. Its machines are `n01`, `n02` and so on,
///   and commands talk to the first.
/// - After [`Self::founded`] they join with a token and are admitted, as the manual says. The first must be called `a`.
///
/// A test that fails shows the status and the end of the log of every agent.
pub(crate) struct Fleet {
    machines: Vec<Machine>,
    workspace: Workspace,
    /// The keys in which the plans of the next releases differ from a quick one.
    pub(crate) plan: String,
    /// For machines that join.
    pub(crate) token: String,
    /// The token names it, and the machine `a` listens there.
    pub(crate) peer: SocketAddr,
    _permit: Permit,
}

impl Deref for Fleet {
    type Target = Workspace;

    fn deref(&self) -> &Workspace {
        &self.workspace
    }
}

impl Fleet {
    /// An empty folder, with room for so many agents.
    pub(crate) fn empty(agents: usize) -> Self {
        Self {
            _permit: Permit::acquire(agents),
            machines: Vec::new(),
            workspace: Workspace::new(),
            plan: String::new(),
            token: String::new(),
            peer: free_address(),
        }
    }

    /// Its agents do not run yet. `config` gives the end of each `agent.toml`.
    pub(crate) fn enrolled(count: usize, config: impl Fn(&Machine) -> String) -> Self {
        let mut fleet = Self::empty(count);
        let roles = RoleName::ALL.map(|role| NewRole { role, keys: 1, trusted: Vec::new(), threshold: 1 });
        fleet.directory().create("demo", &roles, valid_until(), &KeyStorage::default()).expect("a fleet");
        for number in 1..=count {
            fleet.add(&format!("n{number:02}"));
        }
        fleet.enrol(&Vec::from_iter(fleet.machines.iter().map(|machine| enrolment(machine.node()))));
        for (index, machine) in fleet.machines.iter().enumerate() {
            fleet.configure(index, &config(machine));
        }
        fleet
    }

    /// Enrolled, started and ready.
    pub(crate) fn running(count: usize, config: &str) -> Self {
        Self::running_with(count, |_| config.to_owned())
    }

    pub(crate) fn running_with(count: usize, config: impl Fn(&Machine) -> String) -> Self {
        let mut fleet = Self::enrolled(count, config);
        fleet.start_all();
        // A release is refused while the agent that is asked does not know what its jurors run.
        if count <= READY_LINKS {
            fleet.until_status(0, "the agents' versions", |status| {
                status.node.members.iter().all(|member| member.agent.is_some())
            });
        }
        fleet
    }

    /// After `swell fleet init`.
    pub(crate) fn founded() -> Self {
        Self::founded_for(JOINING_AGENTS)
    }

    /// Founds a fleet that will have so many agents.
    pub(crate) fn founded_for(agents: usize) -> Self {
        let mut fleet = Self::empty(agents);
        fleet.take_token(&format!("fleet init --name shop --peer {}", fleet.peer));
        fleet
    }

    /// Founded, and these machines have joined and are admitted.
    pub(crate) fn joined(names: &[&str]) -> Self {
        let mut fleet = Self::founded();
        for name in names {
            fleet.join(name, "");
        }
        fleet.admit(names);
        fleet
    }

    pub(crate) fn directory(&self) -> FleetDirectory {
        FleetDirectory::at(&self.path("fleet"))
    }

    pub(crate) fn machines(&self) -> &[Machine] {
        &self.machines
    }

    /// The places of all machines.
    pub(crate) fn all(&self) -> Vec<usize> {
        (0..self.machines.len()).collect()
    }

    #[track_caller]
    pub(crate) fn machine(&self, which: impl Which) -> &Machine {
        &self.machines[self.place(which)]
    }

    #[track_caller]
    pub(crate) fn machine_mut(&mut self, which: impl Which) -> &mut Machine {
        let place = self.place(which);
        &mut self.machines[place]
    }

    #[track_caller]
    fn place(&self, which: impl Which) -> usize {
        which.place_among(&self.machines).unwrap_or_else(|| panic!("there is no machine {which}"))
    }

    pub(crate) fn place_of(&self, node: &NodeId) -> usize {
        self.machines.iter().position(|machine| machine.node() == *node).expect("a machine of the fleet")
    }

    /// Gives the folder `name` a machine unless it has one, and returns its place.
    pub(crate) fn add(&mut self, name: &str) -> usize {
        if name.place_among(&self.machines).is_none() {
            self.machines.push(Machine::new(name, self.path(name)));
        }
        self.place(name)
    }

    /// Changes the census. If the first agent runs, it gets the new one.
    pub(crate) fn enrol(&self, enrolments: &[Enrolment]) {
        let directory = self.directory();
        let mut bundle = directory.read_bundle().expect("a bundle");
        let keys = directory.read_keys().expect("keys");
        enrol(&mut bundle, enrolments, AgentVersion::FIRST, &keys).expect("enrolled");
        bundle.write(&directory.bundle_path()).expect("written");
        if self.machine(0).pid().is_some() {
            let census = bundle.census_fact().expect("a census");
            block_on(self.client(0).submit(&census.signed)).expect("accepted");
        }
    }

    /// Writes the `agent.toml` of a machine that does not join. `rest` is its end.
    pub(crate) fn configure(&self, which: impl Which, rest: &str) {
        let machine = self.machine(which);
        // The machines share their processors. Being metered keeps them from taking that for a slow delta.
        machine.set_config(&format!(
            "data = 'data'\nfleet = '../fleet/fleet.bundle'\nlisten = ['{}']\nbootstrap = {:?}\n\
             transfer.metered = true\n{rest}\n",
            machine.listen_address(),
            self.bootstrap(),
        ));
    }

    pub(crate) fn bootstrap(&self) -> Vec<String> {
        self.machines.iter().take(BOOTSTRAP_PEERS).map(Machine::peer_address).collect()
    }

    pub(crate) fn new_token(&mut self, options: &str) {
        self.take_token(&format!("fleet token --peer {} {options}", self.peer));
    }

    fn take_token(&mut self, line: &str) {
        self.token = self.json(line)["token"].as_str().expect("a token").to_owned();
    }

    /// Runs `swell join` for the component `web`, and starts nothing.
    pub(crate) fn prepare(&mut self, name: &str, options: &str) {
        self.add(name);
        let link = if name == "a" { self.peer } else { free_address() };
        let machine = self.machine_mut(name);
        machine.link = link;
        machine.command = "join --run".to_owned();
        self.ok(&format!(
            "join {} --config {name}/agent.toml --listen {link} --name {name} --component web --allow root --no-start {options}",
            self.token
        ));
        let machine = self.machine(name);
        machine.set_config(
            &machine.config().replace("name = \"web\"\n", &format!("name = 'web'\n{}", runner_line())),
        );
    }

    pub(crate) fn join(&mut self, name: &str, options: &str) {
        self.prepare(name, options);
        self.start(name);
    }

    #[track_caller]
    pub(crate) fn until_waiting(&self, count: usize) {
        until("machines that wait", || {
            self.json("fleet admit @a")["waiting"].as_array().expect("a list").len() == count
        });
    }

    #[track_caller]
    pub(crate) fn admit(&self, names: &[&str]) {
        self.until_waiting(names.len());
        self.ok("fleet admit --all @a");
        self.until_admitted(names);
    }

    #[track_caller]
    pub(crate) fn until_admitted(&self, names: &[&str]) {
        for name in names {
            self.until_status(*name, "a member that may sign", |status| status.node.signing == Signing::Yes);
        }
    }

    /// Returns once its agent answers.
    #[track_caller]
    pub(crate) fn start(&mut self, which: impl Which) {
        self.machine_mut(which).start();
        self.until_it_answers(self.place(which));
    }

    /// Starts the agents that do not run, and waits until all are ready. From then on commands talk to the first.
    #[track_caller]
    pub(crate) fn start_all(&mut self) {
        self.machines.iter_mut().filter(|machine| machine.pid().is_none()).for_each(Machine::start);
        self.workspace.socket = Some(self.machine(0).socket());
        for index in self.all() {
            self.until_it_answers(index);
        }
        self.until_ready();
    }

    #[track_caller]
    fn until_it_answers(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        until("an agent that answers", || {
            assert!(!machine.has_ended(), "the agent of {} has ended", machine.name());
            machine.status()
        });
    }

    /// Waits until every agent has its links, knows the versions of its peers, and may sign.
    #[track_caller]
    pub(crate) fn until_ready(&self) {
        let links = (self.machines.len() - 1).min(READY_LINKS) as u64;
        self.until_all("an agent that is ready", |status| {
            // If a peer's version is lost on the way, it comes only when the link has been made anew.
            let knows_versions =
                status.node.members.iter().all(|member| !member.linked || member.agent.is_some());
            status.node.signing == Signing::Yes && status.counters.links >= links && knows_versions
        });
    }

    /// Waits for the agent's end, if it runs. Its services end with it only on SIGTERM.
    pub(crate) fn stop(&mut self, which: impl Which, signal: Signal) {
        let machine = self.machine_mut(which);
        machine.signal(signal);
        machine.reap();
    }

    pub(crate) fn kill(&mut self, which: impl Which) {
        self.stop(which, Signal::KILL);
    }

    /// Kills the agent, starts the next, and waits until all are ready.
    #[track_caller]
    pub(crate) fn crash_and_restart(&mut self, which: impl Which) {
        self.kill(which);
        self.start(which);
        self.until_ready();
    }

    /// Its folder becomes `NAME.lost`.
    pub(crate) fn destroy(&mut self, name: &str) {
        self.stop(name, Signal::TERM);
        std::fs::rename(self.path(name), self.path(&format!("{name}.lost"))).expect("renamed");
    }

    /// Ends all agents and services.
    pub(crate) fn shut_down(&mut self) {
        for machine in &mut self.machines {
            // A process that is stopped cannot handle SIGTERM.
            machine.signal(Signal::CONT);
            machine.signal(Signal::TERM);
        }
        let began = Instant::now();
        for machine in &mut self.machines {
            until("an agent's end", || {
                machine.pid().is_none() || machine.has_ended() || began.elapsed() > SHUTDOWN_TIME
            });
            machine.signal(Signal::KILL);
            machine.reap();
            kill_services(&machine.data(""));
            if machine.data("firewall.json").exists() {
                let table = groundswell_running::firewall::table_name(&machine.data(""));
                let _ = std::process::Command::new("nft").args(["delete", "table", "inet", &table]).output();
            }
        }
    }

    pub(crate) fn client(&self, which: impl Which) -> Client {
        self.machine(which).client()
    }

    #[track_caller]
    pub(crate) fn status(&self, which: impl Which) -> AgentStatus {
        self.until_status(which, "a status", |_| true)
    }

    #[track_caller]
    pub(crate) fn until_status(
        &self,
        which: impl Which,
        what: &str,
        holds: impl Fn(&AgentStatus) -> bool,
    ) -> AgentStatus {
        let machine = self.machine(which);
        until(&format!("{what} on {}", machine.name()), || machine.status().filter(&holds))
    }

    /// Waits for one agent after the other, of all that run.
    #[track_caller]
    pub(crate) fn until_all(&self, what: &str, holds: impl Fn(&AgentStatus) -> bool) {
        for machine in self.machines.iter().filter(|machine| machine.pid().is_some()) {
            self.until_status(machine.name(), what, &holds);
        }
    }

    /// In the data folder of the first machine.
    pub(crate) fn data(&self, path: &str) -> PathBuf {
        self.machine(0).data(path)
    }

    /// Of the first agent.
    #[track_caller]
    pub(crate) fn metrics(&self) -> String {
        block_on(self.client(0).metrics()).expect("metrics")
    }

    /// On the first machine.
    #[track_caller]
    pub(crate) fn act(&self, component: &str, action: &Action) {
        block_on(self.client(0).act(&ComponentName::new(component).expect("a name"), action)).expect("done");
    }

    fn show_agents(&self) {
        for machine in &self.machines {
            let log = machine.log();
            let end = &log[log.floor_char_boundary(log.len().saturating_sub(LOG_BYTES_SHOWN))..];
            let status = self.run(&format!("status --all @{}", machine.name())).stdout;
            println!("== {}\n{end}{}", machine.name(), String::from_utf8_lossy(&status));
        }
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.show_agents();
        }
        self.shut_down();
        if !std::thread::panicking() {
            recordings::replay_all(&self.machines);
        }
    }
}
