//! Prometheus metrics. Protocol counters derive only from events, so every driver of the core exports the same names.
//! Current state is copied from the node's status, and resource usage from the agent's counters.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::{Arc, Mutex, PoisonError};

use groundswell_api::messages::Counters;
use groundswell_api::network::Offence;
use groundswell_explain::describe::{describe_event, step_name};
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::measure::condition::Condition;
use groundswell_protocol::node::Event;
use groundswell_protocol::node::event::Blame;
use groundswell_protocol::node::status::{ComponentStatus, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::names::ComponentName;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::gates::GateMetrics;
use super::maintenance::MaintenanceMetrics;
use super::measured::MeasuredMetrics;
use super::outputs::OutputMetrics;
use super::series::{CaseCounters, CaseLabel};
use super::usage::UsageMetrics;

/// Values are configured components, which bounds cardinality.
#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct ComponentLabel {
    component: String,
}

/// A component and its running version.
#[derive(Clone, Debug, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct VersionLabels {
    component: String,
    version: String,
}

/// All metrics of an agent. Clones share them.
#[derive(Clone, Default)]
pub struct Metrics {
    all: Arc<MetricSet>,
}

#[derive(Default)]
struct MetricSet {
    registry: Registry,
    events: EventMetrics,
    components: ComponentMetrics,
    measured: MeasuredMetrics,
    maintenance: MaintenanceMetrics,
    gates: GateMetrics,
    outputs: OutputMetrics,
    usage: UsageMetrics,
}

#[derive(Clone, Default)]
struct ComponentMetrics {
    /// 1 for each component and the version that runs.
    info: Family<VersionLabels, Gauge>,
    /// Absent until the probes have a result.
    healthy: Family<ComponentLabel, Gauge>,
    on_trial: Family<ComponentLabel, Gauge>,
    /// The label sets currently in `info`.
    running: Arc<Mutex<BTreeSet<VersionLabels>>>,
}

#[derive(Clone, Default)]
struct EventMetrics {
    rollouts: Counter,
    /// Includes this node's own votes.
    votes: CaseCounters,
    openings: Counter,
    terms: Counter,
    proposals: Counter,
    stop_ballots: Counter,
    ended: CaseCounters,
    commands: CaseCounters,
    switches: CaseCounters,
    service_steps: CaseCounters,
    health: CaseCounters,
    ring_checks: CaseCounters,
    driver_errors: Counter,
    refused: CaseCounters,
    persist_failures: Counter,
    syncs: Counter,
    facts_learned: Counter,
    alarms: CaseCounters,
    policy: Gauge,
    census: Gauge,
    members: Gauge,
    policy_expires: Gauge,
}

impl Metrics {
    /// All metrics at zero.
    pub fn new() -> Self {
        let mut registry = Registry::with_prefix("groundswell");
        let events = EventMetrics::default();
        let usage = UsageMetrics::default();
        let components = ComponentMetrics::default();
        events.register(&mut registry);
        components.register(&mut registry);
        let measured = MeasuredMetrics::registered_in(&mut registry);
        let gates = GateMetrics::registered_in(&mut registry);
        let maintenance = MaintenanceMetrics::registered_in(&mut registry);
        let outputs = OutputMetrics::registered_in(&mut registry);
        usage.register(&mut registry);
        let all = MetricSet { registry, events, components, measured, maintenance, gates, outputs, usage };
        Self { all: Arc::new(all) }
    }

    /// Sets gauges from the status, because events are not replayed after a restart.
    pub fn set_status(&self, status: &Status) {
        let MetricSet { events, components, measured, .. } = self.all.as_ref();
        events.policy.set(i64::from(status.policy));
        events.policy_expires.set(i64::try_from(status.policy_expires).unwrap_or(i64::MAX));
        events.census.set(i64::from(status.census));
        events.members.set(i64::try_from(status.members.len()).unwrap_or(i64::MAX));
        components.set(&status.components);
        measured.set(status);
        self.all.gates.set(status);
    }

    /// Sets the part of [`Self::set_status`] that changes with every measurement.
    pub fn set_conditions<'a>(&self, conditions: impl Iterator<Item = (&'a ComponentName, Condition)>) {
        self.all.measured.set_conditions(conditions);
    }

    pub fn maintenance(&self) -> &MaintenanceMetrics {
        &self.all.maintenance
    }

    pub fn outputs(&self) -> &OutputMetrics {
        &self.all.outputs
    }

    pub fn observe(&self, event: &Event) {
        self.all.events.observe(event);
        if let Event::Pinned { pin } = event
            && let Some(pin) = self.all.gates.displaced_by(pin)
        {
            count_case(&self.all.events.alarms, "pin_lost");
            let lost = describe_event(&Event::Pinned { pin });
            tracing::warn!(target: "groundswell", "Two operators pinned at once, and this pin was replaced; set it again if it is needed. {lost}");
        }
    }

    pub fn set_counters(&self, counters: &Counters) {
        self.all.usage.set(counters);
    }

    /// Copies the counts of piece protocol violations.
    pub fn set_offences(&self, count_of: impl Fn(Offence) -> u64) {
        self.all.usage.set_offences(count_of);
    }

    /// All metrics as OpenMetrics text.
    pub fn render(&self) -> String {
        let mut text = String::new();
        if let Err(error) = encode(&mut text, &self.all.registry) {
            // Writing to memory does not fail; a metric that cannot be written would be our mistake.
            text.clear();
            let _ = writeln!(text, "# the metrics cannot be written: {error}\n# EOF");
        }
        text
    }
}

impl ComponentMetrics {
    fn register(&self, registry: &mut Registry) {
        registry.register("component_info", "The version of a component that runs here", self.info.clone());
        registry.register(
            "component_healthy",
            "Whether a component's probes call it healthy",
            self.healthy.clone(),
        );
        registry.register(
            "component_on_trial",
            "Whether a component's running version is on trial",
            self.on_trial.clone(),
        );
    }

    fn set(&self, components: &[ComponentStatus]) {
        let mut now = BTreeSet::new();
        for component in components {
            let name = component.component.to_string();
            let of = ComponentLabel { component: name.clone() };
            let installed = &component.installed;
            if let Some(slot) = installed.trial.as_ref().or(installed.active.as_ref()) {
                now.insert(VersionLabels { component: name, version: slot.version.clone() });
            }
            self.on_trial.get_or_create(&of).set(i64::from(installed.trial.is_some()));
            match component.health.as_ref().map(|report| report.health) {
                None | Some(Health::Unknown) => drop(self.healthy.remove(&of)),
                Some(health) => {
                    self.healthy.get_or_create(&of).set(i64::from(health == Health::Healthy));
                }
            }
        }
        let mut before = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        for running in before.difference(&now) {
            self.info.remove(running);
        }
        for running in &now {
            self.info.get_or_create(running).set(1);
        }
        *before = now;
    }
}

impl EventMetrics {
    /// A counter that first appears at 1 would hide that event from `increase()` queries.
    fn initialise_to_zero(&self) {
        let cases: [(&CaseCounters, &[&'static str]); 9] = [
            (
                &self.votes,
                &[
                    "staged",
                    "skip",
                    "trying",
                    "healthy",
                    "failed_unknown",
                    "failed_doubt",
                    "failed_recovered",
                ],
            ),
            (&self.ended, &["stopped", "done"]),
            (
                &self.commands,
                &["pause", "resume", "promote", "waive", "stop", "approve", "pin", "unpin", "kill", "lift"],
            ),
            (&self.switches, &["activate", "revert"]),
            (
                &self.service_steps,
                &[
                    "switch",
                    "rollback",
                    "hook",
                    "snapshot",
                    "restore",
                    "traffic",
                    "command",
                    "failure",
                    "heal_restart",
                    "heal_repair",
                    "heal_previous",
                    "heal_stop",
                ],
            ),
            (&self.health, &["unknown", "healthy", "unhealthy"]),
            (&self.ring_checks, &["passed", "failed"]),
            (&self.refused, &["peer", "signer", "nobody", "disk"]),
            (&self.alarms, &["conflict", "cloned", "freeze_suspected", "needs_agent", "clock", "pin_lost"]),
        ];
        for (family, cases) in cases {
            for case in cases {
                drop(family.get_or_create(&CaseLabel { case }));
            }
        }
    }

    fn register(&self, registry: &mut Registry) {
        self.initialise_to_zero();
        registry.register("rollouts", "Releases accepted", self.rollouts.clone());
        registry.register("votes", "Votes received, by state", self.votes.clone());
        registry.register("openings", "Times that more ranks were opened", self.openings.clone());
        registry.register("terms", "Changes of leader term", self.terms.clone());
        registry.register("proposals", "Proposals made by this node as a leader", self.proposals.clone());
        registry.register("stop_ballots", "Stop ballots signed by this node", self.stop_ballots.clone());
        registry.register("rollouts_ended", "Rollouts that ended, by how", self.ended.clone());
        registry.register("commands", "Operators' commands that took effect", self.commands.clone());
        registry.register("switches", "Switches of active slots on this node", self.switches.clone());
        registry.register(
            "service_steps",
            "What was done to components, by step",
            self.service_steps.clone(),
        );
        registry.register(
            "health_changes",
            "Changes of the probes' verdicts, by the new one",
            self.health.clone(),
        );
        registry.register(
            "troubles",
            "Fetches, stagings and switches that failed",
            self.driver_errors.clone(),
        );
        registry.register("refused", "Frames and facts refused, by whose fault", self.refused.clone());
        registry.register("persist_failures", "Writes that the disk refused", self.persist_failures.clone());
        registry.register("ring_checks", "Checks between rings, by result", self.ring_checks.clone());
        registry.register("syncs", "Syncs with peers that ended", self.syncs.clone());
        registry.register("facts_learned", "Facts learned through sync", self.facts_learned.clone());
        registry.register("alarms", "Conditions that need an operator", self.alarms.clone());
        registry.register("policy_version", "Version of the newest policy", self.policy.clone());
        registry.register(
            "policy_expires_timestamp_seconds",
            "When the newest policy should have been rotated",
            self.policy_expires.clone(),
        );
        registry.register("census_version", "Version of the newest census", self.census.clone());
        registry.register("census_members", "Members of the newest census", self.members.clone());
    }

    fn observe(&self, event: &Event) {
        match event {
            Event::Rollout { .. } => count(&self.rollouts),
            Event::Vote { state, .. } => count_case(&self.votes, vote_case(*state)),
            Event::Opened { .. } => count(&self.openings),
            Event::Term { .. } => count(&self.terms),
            Event::Imported { .. } | Event::Proposed { .. } => count(&self.proposals),
            Event::StopBallot { .. } => count(&self.stop_ballots),
            Event::Stopped { .. } => count_case(&self.ended, "stopped"),
            Event::Done { .. } => count_case(&self.ended, "done"),
            Event::Commanded { instruction, .. } => {
                count_case(&self.commands, instruction_case(*instruction));
            }
            Event::Switched { revert, .. } => {
                count_case(&self.switches, if *revert { "revert" } else { "activate" });
            }
            Event::Service { step, .. } => count_case(&self.service_steps, step_name(*step)),
            Event::Trouble { .. } => count(&self.driver_errors),
            Event::Refused { why, .. } => count_case(&self.refused, blame_case(why.blame())),
            Event::PersistFailed => count(&self.persist_failures),
            Event::Synced { learned, .. } => {
                count(&self.syncs);
                self.facts_learned.inc_by(u64::from(*learned));
            }
            Event::Conflict { .. } => count_case(&self.alarms, "conflict"),
            Event::Cloned => count_case(&self.alarms, "cloned"),
            Event::FreezeSuspected { .. } => count_case(&self.alarms, "freeze_suspected"),
            Event::NeedsAgent { .. } => count_case(&self.alarms, "needs_agent"),
            Event::Policy { version } => {
                self.policy.set(i64::from(*version));
            }
            Event::Census { version, members } => {
                self.census.set(i64::from(*version));
                self.members.set(i64::from(*members));
            }
            Event::Health { report, .. } => count_case(&self.health, health_case(report.health)),
            Event::Pinned { pin } => count_case(&self.commands, if pin.until == 0 { "unpin" } else { "pin" }),
            Event::Killed { kill } => {
                count_case(&self.commands, if kill.is_lifted { "lift" } else { "kill" });
            }
            Event::Directed { .. } => count_case(&self.commands, "replicas"),
            Event::Checked { passed, .. } => {
                count_case(&self.ring_checks, if *passed { "passed" } else { "failed" });
            }
            // These are visible in the node's status.
            Event::Recovered { .. }
            | Event::Inventory { .. }
            | Event::Holding { .. }
            | Event::Stage { .. }
            | Event::Alert { .. }
            | Event::Compared { .. }
            | Event::Clock { ahead_s: 0 }
            | Event::Maintenance { .. }
            | Event::StopTakenBack { .. } => {}
            Event::Clock { .. } => count_case(&self.alarms, "clock"),
        }
    }
}

fn count(counter: &Counter) {
    counter.inc();
}

fn count_case(cases: &CaseCounters, case: &'static str) {
    cases.get_or_create(&CaseLabel { case }).inc();
}

fn vote_case(state: VoteState) -> &'static str {
    match state {
        VoteState::Staged => "staged",
        VoteState::Skip(_) => "skip",
        VoteState::Trying => "trying",
        VoteState::Healthy => "healthy",
        VoteState::Failed(Failure::Unknown) => "failed_unknown",
        VoteState::Failed(Failure::Doubt) => "failed_doubt",
        VoteState::Failed(Failure::Recovered) => "failed_recovered",
    }
}

fn health_case(health: Health) -> &'static str {
    match health {
        Health::Unknown => "unknown",
        Health::Healthy => "healthy",
        Health::Unhealthy => "unhealthy",
    }
}

fn instruction_case(instruction: Instruction) -> &'static str {
    match instruction {
        Instruction::Flow { pause: true, .. } => "pause",
        Instruction::Flow { pause: false, .. } => "resume",
        Instruction::Promote(_) => "promote",
        Instruction::Approve(_) => "approve",
        Instruction::Stop => "stop",
        Instruction::Waive(_) => "waive",
    }
}

fn blame_case(blame: Blame) -> &'static str {
    match blame {
        Blame::Peer => "peer",
        Blame::Signer => "signer",
        Blame::Nobody => "nobody",
        Blame::Disk => "disk",
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::RolloutId;
    use groundswell_protocol::facts::health::HealthNumbers;
    use groundswell_protocol::identity::PublicKey;
    use groundswell_release::sample;

    use super::*;

    fn vote(state: VoteState) -> Event {
        Event::Vote {
            rollout: RolloutId(Digest([1; 32])),
            node: PublicKey([2; 32]),
            state,
            attempt: 1,
            numbers: HealthNumbers::default(),
            note: "a \"quoted\" note\nwith lines".into(),
        }
    }

    #[test]
    fn events_and_counters_are_rendered_with_the_groundswell_prefix() {
        let metrics = Metrics::new();
        metrics.observe(&vote(VoteState::Healthy));
        metrics.observe(&vote(VoteState::Healthy));
        metrics.observe(&vote(VoteState::Failed(Failure::Recovered)));
        metrics.observe(&Event::Census { version: 3, members: 12 });
        let counters =
            Counters { uploaded_bytes: 7, resident_bytes: 9, cpu_ms: 1_500, ..Counters::default() };
        metrics.set_counters(&counters);
        metrics.set_counters(&Counters { uploaded_bytes: 5, ..counters });
        let text = metrics.render();
        for line in [
            "groundswell_votes_total{case=\"healthy\"} 2",
            "groundswell_votes_total{case=\"failed_recovered\"} 1",
            "groundswell_census_members 12",
            "groundswell_uploaded_bytes_total 7",
            "groundswell_resident_bytes 9",
            "groundswell_cpu_seconds_total 1.5",
            "# HELP groundswell_openings Times that more ranks were opened.",
        ] {
            assert!(text.lines().any(|it| it == line), "no line {line:?} in\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn status_sets_gauges_and_removes_the_old_version() {
        let metrics = Metrics::new();
        let mut status = sample::status(Vec::new());
        status.components = vec![sample::component("web", "1.0")];
        metrics.set_status(&status);
        status.components = vec![sample::component("web", "1.1")];
        metrics.set_status(&status);
        let text = metrics.render();
        for line in [
            "groundswell_policy_version 1",
            "groundswell_census_members 12",
            "groundswell_component_info{component=\"web\",version=\"1.1\"} 1",
            "groundswell_component_healthy{component=\"web\"} 1",
            "groundswell_component_on_trial{component=\"web\"} 0",
        ] {
            assert!(text.lines().any(|it| it == line), "no line {line:?} in\n{text}");
        }
        assert!(!text.contains("version=\"1.0\""), "{text}");
    }

    #[test]
    fn every_label_is_exported_before_its_first_event() {
        let metrics = Metrics::new();
        let text = metrics.render();
        assert!(text.contains("groundswell_alarms_total{case=\"cloned\"} 0"), "{text}");
        let lines = text.lines().count();
        let of_all = [Instruction::Stop, Instruction::Promote(1)].map(instruction_case).into_iter();
        of_all.for_each(|case| count_case(&metrics.all.events.commands, case));
        for state in [
            VoteState::Staged,
            VoteState::Trying,
            VoteState::Healthy,
            VoteState::Failed(Failure::Unknown),
            VoteState::Failed(Failure::Doubt),
            VoteState::Failed(Failure::Recovered),
        ] {
            metrics.observe(&vote(state));
        }
        for blame in [Blame::Peer, Blame::Signer, Blame::Nobody, Blame::Disk] {
            count_case(&metrics.all.events.refused, blame_case(blame));
        }
        for event in [Event::Conflict { what: String::new() }, Event::Cloned] {
            metrics.observe(&event);
        }
        assert_eq!(metrics.render().lines().count(), lines, "a case appeared late");
    }

    #[test]
    fn every_metric_has_the_groundswell_prefix() {
        let text = Metrics::new().render();
        for line in text.lines().filter(|line| *line != "# EOF") {
            let name = line.trim_start_matches("# HELP ").trim_start_matches("# TYPE ");
            assert!(name.starts_with("groundswell_"), "{line}");
        }
    }
}
