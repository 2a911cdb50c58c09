//! Finds the processes that should run in an environment and are ready nowhere in it, whatever the cause.
//!
//! A machine reports only the troubles that it knows to look for. This rule goes by the result instead.

use std::collections::BTreeSet;

use groundswell_api::components::ComponentState;
use groundswell_api::reports::{ComponentReport, MachineReport, TroubleKind};
use groundswell_api::silence::lacks_beacons;
use groundswell_application::Fleet;
use groundswell_protocol::facts::BehindReason;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::BehindStatus;
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_release::audiences;

use super::Item;
use super::survey::Survey;
use crate::behind;
use crate::describe::goes_on;
use crate::health::components::{self, Row};
use crate::health::silences;

/// An agent gets this long to start its components, and to hear from the others.
const AGENT_START_MS: u64 = 60_000;

impl Survey<'_> {
    /// Leaves out what the `told` items explain already.
    pub(super) fn outages(&self, told: &[Item]) -> Vec<Item> {
        let agent = self.agent;
        let is_device = agent.node.check_in.is_some();
        let has_just_started = agent.now_unix_ms.saturating_sub(agent.started_unix_ms) < AGENT_START_MS;
        if agent.health.reports.is_empty() || is_device || has_just_started {
            return Vec::new();
        }

        let mut items = Vec::new();
        for row in components::rows(agent, self.installations, &Fleet::default()) {
            if row.ready > 0 || !self.should_run(&row) || self.has_rollout_under_way(&row) {
                continue;
            }
            if told.iter().any(|item| self.explains(item, &row)) {
                continue;
            }
            let machines = self.machines_of(&row);
            if machines.iter().all(|node| self.stands_still(&row, node)) {
                items.push(self.outage(&row, machines));
            }
        }
        items
    }

    fn should_run(&self, row: &Row) -> bool {
        if row.wanted == 0 || row.is_stopped() {
            return false;
        }
        let status = &self.agent.node;
        let audience = row.audience();
        let present = audiences::present(status, &row.component, &audience);
        if present.is_empty() {
            // A first release that was stopped need not run.
            let stopped = audiences::newest_for_members(status, &row.component, &audience, |_| true);
            return row.runs && stopped.is_empty();
        }
        row.runs
            || present
                .iter()
                .any(|release| matches!(release.kind, ComponentKind::Service | ComponentKind::AiModel))
    }

    /// Settings count too, since a process waits for them and restarts with them.
    fn has_rollout_under_way(&self, row: &Row) -> bool {
        self.agent.node.rollouts.iter().any(|rollout| {
            let matters = rollout.component == row.component || rollout.kind == ComponentKind::Config;
            matters && goes_on(rollout) && rollout.select.overlaps(&row.audience())
        })
    }

    fn explains(&self, item: &Item, row: &Row) -> bool {
        use TroubleKind::{Behind, ReplicaMissing, RolloutHeld, Unhealthy};
        let is_cause = matches!(item.kind, Unhealthy | ReplicaMissing | RolloutHeld | Behind);
        if !is_cause || item.component.as_ref() != Some(&row.component) {
            return false;
        }
        let mut rollouts = self.agent.node.rollouts.iter();
        if let Some(rollout) = rollouts.find(|rollout| Some(rollout.rollout) == item.rollout) {
            // After a recall the version before should run.
            return !rollout.is_recalled && rollout.select.overlaps(&row.audience());
        }
        item.environment.is_empty() || row.environment.is_empty() || item.environment == row.environment
    }

    /// Returns the machines that have the process, or should have it.
    fn machines_of(&self, row: &Row) -> Vec<NodeId> {
        let mut machines = BTreeSet::new();
        for installation in self.installations {
            if *installation.component == row.component
                && !installation.member.enrolment.is_device()
                && components::environment_of(self.agent, installation) == row.environment
            {
                machines.insert(installation.node());
            }
        }
        for group in &self.agent.node.placement.groups {
            if group.component == row.component
                && components::environment_of_group(self.agent, group) == row.environment
            {
                machines.extend(group.replicas.iter().map(|replica| replica.node));
            }
        }
        machines.into_iter().collect()
    }

    /// Whether a machine is known to do nothing that would make the process ready.
    fn stands_still(&self, row: &Row, node: &NodeId) -> bool {
        let status = &self.agent.node;
        let Some(machine) = self.agent.health.report_of(node) else { return false };
        if self.running_ms(machine) < AGENT_START_MS {
            return false;
        }
        if self.may_have_lost_files(row, node) {
            return true;
        }
        // It installs one component after another, so this one may be next.
        if self.lags_of(*node).any(|lag| lag.reason == BehindReason::UnderWay) {
            return false;
        }
        match machine.component(&row.component) {
            Some(report) => !is_starting(report),
            // Only beacons tell what another machine is fetching.
            None => *node == status.node || !lacks_beacons(status),
        }
    }

    fn may_have_lost_files(&self, row: &Row, node: &NodeId) -> bool {
        let report = self.agent.health.report_of(node).and_then(|machine| machine.component(&row.component));
        if report.is_some_and(is_starting) {
            return false;
        }
        let mut lags = self.lags_of(*node).filter(|lag| lag.component == row.component);
        lags.any(|lag| behind::is_everybody_fetching(&self.agent.node, lag.rollout))
    }

    fn running_ms(&self, machine: &MachineReport) -> u64 {
        let its_time = self.agent.now_unix_ms.saturating_add_signed(machine.clock_ahead_ms);
        its_time.saturating_sub(machine.started_unix_ms)
    }

    fn lags_of(&self, node: NodeId) -> impl Iterator<Item = &BehindStatus> {
        self.agent.node.behind.iter().filter(move |lag| lag.node == node)
    }

    fn outage(&self, row: &Row, machines: Vec<NodeId>) -> Item {
        let component = &row.component;
        let (why, advice) = match machines.first() {
            Some(node) if self.may_have_lost_files(row, node) => (
                "none of its machines has its files yet, and they may have been the only ones".to_owned(),
                "deploy it again, which uploads them".to_owned(),
            ),
            Some(node) => {
                let machine = self.wording.machine(node);
                let why = format!("on {machine}: {}", self.why_not_ready(row, node));
                (why, format!("`swell status --all` on {machine} shows what it has, and what it waits for"))
            }
            None => ("no machine has it".to_owned(), "`swell status --all` shows its replicas".to_owned()),
        };
        Item {
            component: Some(component.clone()),
            environment: if self.has_environments { row.environment.clone() } else { String::new() },
            machines,
            silenced_until: silences::until(&self.silences, Some(component), None),
            advice: Some(advice),
            ..Item::new(TroubleKind::ReplicaMissing, format!("{component} is ready on no machine"), why)
        }
    }

    fn why_not_ready(&self, row: &Row, node: &NodeId) -> String {
        if let Some(lag) = self.lags_of(*node).find(|lag| lag.component == row.component) {
            return format!("it {}", behind::cause(lag));
        }
        match self.agent.health.report_of(node).and_then(|machine| machine.component(&row.component)) {
            Some(report) if report.note.is_empty() => "it has not been started".to_owned(),
            Some(report) => report.note.clone(),
            None => "no version is installed".to_owned(),
        }
    }
}

/// Only its machine knows how long a start or a restart has taken, so that one reports if it is too long.
fn is_starting(report: &ComponentReport) -> bool {
    match report.state {
        ComponentState::Switching | ComponentState::Running => true,
        ComponentState::Waiting => report.restarts > 0,
        _ => false,
    }
}
