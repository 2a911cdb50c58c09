//! The one model of a fleet that `swell status`, the console and the web page draw from.
//!
//! What a view concludes from an agent's status belongs here, as data. A view chooses how much of it fits, and lays it out.
//!
//! | part | has |
//! |---|---|
//! | [`FleetModel`] | what needs attention, the components' rows, and all about one component or one machine |
//! | [`applications`] | a row for each application and environment, with its parts |
//! | [`releases`] | the signed releases that say what belongs to an application |
//! | [`members`] | who is heard and linked, and what each runs |
//! | [`rollouts`] | their order, and those that are stopped or blocked |
//! | [`state`] | what each machine's death would lose: copies, standbys and the backup |
//! | [`waves`] | how far each machine of a rollout has got |

pub mod applications;
pub mod members;
pub mod releases;
pub mod rollouts;
pub mod state;
#[cfg(test)]
mod tests;
pub mod waves;

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{ComponentReport, MachineReport, TroubleKind};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_application::{Fleet, main_process_named};
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{BehindStatus, Status, VoteStatus};
use groundswell_protocol::trust::census::Enrolment;

use self::applications::{ApplicationRow, Applications};
use self::releases::{Accessories, Releases};
use self::state::StateRow;
use crate::health::attention::{self, Item};
use crate::health::components::{self, Installation, Row, Standing};
use crate::health::last_lines::{Source, Writer};
use crate::health::{environment_of, member};
use crate::older_agents::{self, OlderAgents};
use crate::past::release_names;
use crate::{Wording, behind, environments};

/// Of how many machines a failed rollout shows the output.
const FAILURES_READ: usize = 2;

/// A fleet's health, as one agent sees it at one moment.
pub struct FleetModel<'a> {
    pub agent: &'a AgentStatus,
    /// The agent's records of rollouts, which name the releases that the fleet no longer tracks. They may be left out.
    pub history: &'a [RolloutRecord],
    pub wording: &'a Wording,
    /// What needs attention, the most urgent first.
    pub attention: Vec<Item>,
    installations: Vec<Installation<'a>>,
    /// The rows are summed up when first asked for, since most web pages show none.
    rows: OnceCell<Vec<Row>>,
    applications: OnceCell<Applications>,
    state: OnceCell<Vec<StateRow>>,
    /// The applications as they are signed. It is empty until [`Self::with_releases`].
    signed: Fleet,
}

/// One component, or all processes of an application, on all machines.
pub struct ComponentDetail<'a> {
    /// Its troubles, and those that cause them.
    pub attention: Vec<&'a Item>,
    /// The application that it is or belongs to, in each environment.
    pub applications: Vec<&'a ApplicationRow>,
    /// Its sums in each environment.
    pub rows: Vec<&'a Row>,
    /// Its installations, the worst first and then by the machine's name.
    pub installations: Vec<Installation<'a>>,
    /// The first report of the named component, from which its settings and tasks are known.
    pub report: Option<&'a ComponentReport>,
}

impl<'a> ComponentDetail<'a> {
    /// Returns the environments that it is in, by name.
    pub fn environments(&self) -> BTreeSet<&'a str> {
        self.rows.iter().map(|row| row.environment.as_str()).collect()
    }

    /// Whether all is well with it in that environment.
    pub fn is_well_in(&self, environment: &str) -> bool {
        let mut rows = self.rows.iter().filter(|row| row.environment == environment);
        let mut applications = self.applications.iter().filter(|row| row.environment == environment);
        rows.all(|row| !row.has_problem()) && applications.all(|row| row.is_well())
    }

    /// Returns the `wanted` environment if it is in that. Otherwise one with a problem comes first, and then production.
    pub fn choose_environment(&self, wanted: Option<&str>) -> Option<&'a str> {
        let rank = |name: &&str| (Some(*name) != wanted, self.is_well_in(name), !name.starts_with("prod"));
        self.environments().into_iter().min_by_key(rank)
    }

    pub fn has_several_processes(&self) -> bool {
        self.rows.windows(2).any(|pair| pair[0].component != pair[1].component)
    }

    /// Returns the output of each process, on the machine where it fares worst.
    pub fn sources(&self) -> Vec<Source> {
        let mut running = self.installations.clone();
        running.retain(|installation| installation.report.is_some_and(components::has_process));
        running
            .sort_by_key(|installation| (installation.component, installation.standing, installation.node()));
        running.dedup_by_key(|installation| installation.component);

        let mut sources = Vec::new();
        for installation in running {
            let component = installation.component.clone();
            sources.push(Source { component, node: installation.node(), writer: Writer::Any });
        }
        sources
    }
}

/// One machine with all its components.
pub struct MachineDetail<'a> {
    pub attention: Vec<&'a Item>,
    /// The names and values of its zone, ring and class, as far as it has them.
    pub labels: Vec<(&'static str, &'a str)>,
    /// Its installations, the worst first.
    pub installations: Vec<Installation<'a>>,
    pub report: Option<&'a MachineReport>,
}

impl<'a> FleetModel<'a> {
    pub fn new(agent: &'a AgentStatus, history: &'a [RolloutRecord], wording: &'a Wording) -> Self {
        let installations = components::installations(agent, history);
        let attention = attention::find(agent, &installations, wording);
        Self {
            agent,
            history,
            wording,
            attention,
            installations,
            rows: OnceCell::new(),
            applications: OnceCell::new(),
            state: OnceCell::new(),
            signed: Fleet::default(),
        }
    }

    #[must_use]
    pub fn with_releases(self, releases: &Releases) -> Self {
        Self {
            signed: releases.model(&self.agent.node),
            rows: OnceCell::new(),
            applications: OnceCell::new(),
            state: OnceCell::new(),
            ..self
        }
    }

    pub fn applications(&self) -> &Applications {
        self.applications.get_or_init(|| Applications::of(self))
    }

    /// Returns a row for each component with state on each of its machines. What would lose most comes first.
    pub fn state(&self) -> &[StateRow] {
        self.state.get_or_init(|| state::rows(self))
    }

    /// Returns a row for each component and environment. Those that lack ready machines come first.
    pub fn rows(&self) -> &[Row] {
        self.rows.get_or_init(|| components::rows(self.agent, &self.installations, &self.signed))
    }

    /// Returns a row's installations that have a report or are not ready, the worst first.
    pub fn notable_installations(&self, row: &Row) -> Vec<Installation<'a>> {
        self.worst_first(|installation| {
            row.counts(self.agent, installation)
                && (installation.report.is_some() || installation.standing != Standing::Ready)
        })
    }

    /// An application's name means all its processes, and `APPLICATION-main` the main one alone. Returns `None` if the
    /// component is neither installed anywhere nor released.
    pub fn component(&self, name: &str) -> Option<ComponentDetail<'_>> {
        if self.is_known(name) {
            let rows = self.rows().iter().filter(|row| row.application_name().as_str() == name);
            let processes: BTreeSet<&str> = rows.map(|row| row.component.as_str()).chain([name]).collect();
            return Some(self.detail(name, &processes));
        }
        if let Some(application) = main_process_named(name)
            && self.is_known(application)
        {
            return Some(self.detail(application, &BTreeSet::from([application])));
        }
        None
    }

    /// Returns the output that explains a release's first failures. A machine keeps only that of its latest failure.
    pub fn sources_of_failure(&self, rollout: RolloutId) -> Vec<Source> {
        let tracked = self.agent.node.rollouts.iter();
        let tracked = tracked.map(|other| (other.rollout, &other.component, other.order, &other.votes));
        let recorded =
            self.history.iter().map(|other| (other.rollout, &other.component, other.order, &other.votes));
        let known = tracked.chain(recorded);
        let Some((_, component, order, votes)) = known.clone().find(|(id, ..)| *id == rollout) else {
            return Vec::new();
        };

        let has_failed = |vote: &&VoteStatus| matches!(vote.state, Some(VoteState::Failed(_)));
        let later = known.filter(|(_, other, other_order, _)| *other == component && *other_order > order);
        let failed_again: BTreeSet<NodeId> =
            later.flat_map(|(.., votes)| votes).filter(has_failed).map(|vote| vote.node).collect();
        let failures = votes.iter().filter(has_failed).filter(|vote| !failed_again.contains(&vote.node));
        let source = |vote: &VoteStatus| Source::of_failure(component, vote.node, &vote.note, &self.signed);
        failures.take(FAILURES_READ).map(source).collect()
    }

    /// Keeps what is in one environment.
    pub fn within<'b>(&'b self, mut detail: ComponentDetail<'b>, environment: &str) -> ComponentDetail<'b> {
        detail.attention.retain(|item| self.is_in_environment(item, environment));
        detail.applications.retain(|application| application.environment == environment);
        detail.rows.retain(|row| row.environment == environment);
        detail
            .installations
            .retain(|installation| components::environment_of(self.agent, installation) == environment);
        if let Some(named) = detail.report {
            let mut reports = detail.installations.iter().filter_map(|installation| installation.report);
            detail.report = reports.find(|report| report.component == named.component);
        }
        detail
    }

    /// Whether a trouble is in the environment of a row, which is empty if it may be in several.
    pub fn is_in_environment(&self, item: &Item, environment: &str) -> bool {
        let status = &self.agent.node;
        if environment.is_empty() {
            return true;
        }
        if !item.machines.is_empty() {
            return item.machines.iter().any(|node| environment_of(status, node) == environment);
        }
        match status.rollouts.iter().find(|rollout| Some(rollout.rollout) == item.rollout) {
            Some(rollout) => environments::includes(&rollout.select, environment),
            None => item.environment.is_empty() || item.environment == environment,
        }
    }

    fn is_known(&self, name: &str) -> bool {
        self.rows()
            .iter()
            .any(|row| row.component.as_str() == name || row.application_name().as_str() == name)
            || self.agent.node.rollouts.iter().any(|rollout| rollout.component.as_str() == name)
    }

    fn detail(&self, name: &str, processes: &BTreeSet<&str>) -> ComponentDetail<'_> {
        let rows = self.rows().iter().filter(|row| processes.contains(row.component.as_str())).collect();
        let installations =
            self.worst_first(|installation| processes.contains(installation.component.as_str()));
        let mut reports = installations.iter().filter_map(|installation| installation.report);
        let report = reports.find(|report| report.component.as_str() == name);

        let mut applications: Vec<_> = self.applications().rows.iter().collect();
        applications.retain(|application| {
            application.processes.iter().any(|row| processes.contains(row.component.as_str()))
        });
        let mut files = BTreeSet::new();
        for application in &applications {
            files.extend(
                application.parts().map(|row| &row.component).filter(|part| !application.has_process(part)),
            );
        }

        // Causes stand before their effects, so going backwards finds whole chains.
        let mut concerned: Vec<&str> = processes.iter().copied().collect();
        let mut attention = Vec::new();
        for item in self.attention.iter().rev() {
            let is_about_its_files =
                item.component.as_ref().is_some_and(|component| files.contains(component));
            if is_about_its_files
                || concerned.iter().any(|component| item.concerns(component, &self.installations))
            {
                attention.push(item);
                if let Some(cause) = &item.cause {
                    concerned.push(cause.as_str());
                }
            }
        }
        attention.reverse();
        ComponentDetail { attention, applications, rows, installations, report }
    }

    pub fn machine(&self, node: NodeId) -> MachineDetail<'_> {
        let mut labels = Vec::new();
        if let Some(member) = member(&self.agent.node, &node) {
            let Enrolment { zone, ring, class, .. } = &member.enrolment;
            labels = vec![("zone", zone.as_str()), ("ring", ring.as_str()), ("class", class.as_str())];
            labels.retain(|(_, value)| !value.is_empty());
            if !environments::are_named(&self.agent.node) {
                labels.retain(|(key, _)| *key != "ring");
            }
        }
        MachineDetail {
            attention: self.attention.iter().filter(|item| item.machines.contains(&node)).collect(),
            labels,
            installations: self.worst_first(|installation| installation.node() == node),
            report: self.agent.health.report_of(&node),
        }
    }

    /// Leaves out the variables and certificates that are ready.
    pub fn without_accessories<'b>(&self, installations: &[Installation<'b>]) -> Vec<Installation<'b>> {
        let accessories = Accessories::of(&self.agent.node);
        let mut kept = installations.to_vec();
        kept.retain(|installation| {
            installation.standing != Standing::Ready || !accessories.contains(installation.component)
        });
        kept
    }

    /// Returns the machines that lack a release and need no attention: they are catching up, or are held back on purpose.
    pub fn only_behind(&self) -> Vec<&'a BehindStatus> {
        let needs_attention = |lacking: &BehindStatus| {
            self.attention.iter().any(|item| {
                matches!(item.kind, TroubleKind::Behind | TroubleKind::Worse)
                    && item.component.as_ref() == Some(&lacking.component)
                    && item.machines.contains(&lacking.node)
            })
        };
        let mut machines = behind::by_urgency(&self.agent.node);
        machines.retain(|lacking| !needs_attention(lacking));
        machines
    }

    /// Returns the machines whose agent is older and needs no attention, as while the fleet is being upgraded.
    pub fn awaiting_upgrade(&self) -> Vec<OlderAgents> {
        let mut groups = older_agents::find(self.agent);
        groups.retain(OlderAgents::is_supported);
        groups
    }

    fn worst_first(&self, is_wanted: impl Fn(&Installation<'a>) -> bool) -> Vec<Installation<'a>> {
        let mut wanted: Vec<_> = self.installations.iter().copied().filter(is_wanted).collect();
        wanted.sort_by_cached_key(|installation| {
            (installation.standing, self.wording.machine(&installation.node()))
        });
        wanted
    }
}

/// The names of releases, as `component version`.
#[derive(Clone, Debug, Default)]
pub struct ReleaseNames(BTreeMap<RolloutId, String>);

impl ReleaseNames {
    pub fn new(status: &Status, history: &[RolloutRecord]) -> Self {
        Self(release_names(status, history))
    }

    /// Returns a release's name, or its short id if it is no longer known.
    pub fn get(&self, id: RolloutId) -> String {
        self.0.get(&id).cloned().unwrap_or_else(|| id.0.short())
    }
}
