//! Prometheus metrics that count the core's events, and the versions of the fleet's documents.

use groundswell_explain::describe::step_name;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::node::event::Blame;
use groundswell_protocol::node::{Event, Status};
use groundswell_protocol::trust::command::Instruction;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::series::{CaseCounters, CaseLabel};

#[derive(Clone, Default)]
pub(super) struct EventMetrics {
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

impl EventMetrics {
    /// Exports the cases from the start. A counter that first appears at 1 would hide that event from `increase()`
    /// queries.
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

    pub(super) fn register(&self, registry: &mut Registry) {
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
        registry.register(
            "ring_checks",
            "Checks between environments and after canaries, by result",
            self.ring_checks.clone(),
        );
        registry.register("syncs", "Syncs with peers that ended", self.syncs.clone());
        registry.register("facts_learned", "Facts learned through sync", self.facts_learned.clone());
        registry.register("alarms", "Conditions that need an operator", self.alarms.clone());
        registry.register("policy_version", "Version of the newest policy", self.policy.clone());
        registry.register(
            "policy_expires_timestamp_seconds",
            "When the newest policy should have been rotated",
            self.policy_expires.clone(),
        );
        registry.register("census_version", "Version of the newest member list", self.census.clone());
        registry.register("census_members", "Members of the newest member list", self.members.clone());
    }

    /// Sets the gauges of the policy and the census.
    pub(super) fn set_versions(&self, status: &Status) {
        self.policy.set(i64::from(status.policy));
        self.policy_expires.set(i64::try_from(status.policy_expires).unwrap_or(i64::MAX));
        self.census.set(i64::from(status.census));
        self.members.set(i64::try_from(status.members.len()).unwrap_or(i64::MAX));
    }

    pub(super) fn count_lost_pin(&self) {
        count_case(&self.alarms, "pin_lost");
    }

    pub(super) fn observe(&self, event: &Event) {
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
            | Event::Watched { .. }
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
    use prometheus_client::encoding::text::encode;

    use super::*;

    fn render(registry: &Registry) -> String {
        let mut text = String::new();
        encode(&mut text, registry).unwrap();
        text
    }

    #[test]
    fn every_label_is_exported_before_its_first_event() {
        let mut registry = Registry::with_prefix("groundswell");
        let metrics = EventMetrics::default();
        metrics.register(&mut registry);
        let text = render(&registry);
        assert!(text.contains("groundswell_alarms_total{case=\"cloned\"} 0"), "{text}");
        let lines = text.lines().count();
        let of_all = [Instruction::Stop, Instruction::Promote(1)].map(instruction_case).into_iter();
        of_all.for_each(|case| count_case(&metrics.commands, case));
        for state in [
            VoteState::Staged,
            VoteState::Trying,
            VoteState::Healthy,
            VoteState::Failed(Failure::Unknown),
            VoteState::Failed(Failure::Doubt),
            VoteState::Failed(Failure::Recovered),
        ] {
            count_case(&metrics.votes, vote_case(state));
        }
        for blame in [Blame::Peer, Blame::Signer, Blame::Nobody, Blame::Disk] {
            count_case(&metrics.refused, blame_case(blame));
        }
        for event in [Event::Conflict { what: String::new() }, Event::Cloned] {
            metrics.observe(&event);
        }
        assert_eq!(render(&registry).lines().count(), lines, "a case appeared late");
    }
}
