//! What runs on which machine, and the sums for each component and environment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::components::ComponentState;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{ComponentReport, Figures, Trouble, TroubleKind};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::silence::{SILENT_AFTER_MS, is_silent, lacks_beacons};
use groundswell_application::Fleet;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::facts::{BeaconInstalled, BehindReason, RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::Value;
use groundswell_protocol::measure::metric::Unit;
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::MAIN_PROCESS;
use groundswell_units::formatting::{count, truncated_list};
use serde::Serialize;

use super::addresses::{self, ServiceAddress};
use super::operation::{Operation, Verb};
use crate::describe::goes_on;
use crate::member_health::MemberHealth;
use crate::replicas::{current_placement, is_scaled_to_zero};
use crate::{Severity, Wording, environments};

const VERSIONS_SHOWN: usize = 2;

/// The state of one component on one machine. The worst sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    Unhealthy,
    /// Its machine does not answer, or has not yet.
    NotKnown,
    /// The machine should have it, and has no version.
    Missing,
    Stopped,
    NotReady,
    OnTrial,
    Ready,
}

impl Standing {
    pub fn severity(self) -> Severity {
        match self {
            Self::Ready => Severity::Good,
            Self::OnTrial => Severity::Plain,
            Self::NotKnown | Self::Stopped | Self::NotReady => Severity::Warn,
            Self::Unhealthy | Self::Missing => Severity::Bad,
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Unhealthy => "unhealthy",
            Self::NotKnown => "not known",
            Self::Missing => "missing",
            Self::Stopped => "stopped",
            Self::NotReady => "not ready",
            Self::OnTrial => "on trial",
            Self::Ready => "ready",
        }
    }
}

/// One component on one machine.
#[derive(Clone, Copy, Debug)]
pub struct Installation<'a> {
    pub member: &'a MemberStatus,
    pub component: &'a ComponentName,
    pub version: Option<&'a str>,
    pub standing: Standing,
    /// What the machine has reported. Without a report, all is from its last beacon or check-in.
    pub report: Option<&'a ComponentReport>,
}

impl Installation<'_> {
    pub fn node(&self) -> NodeId {
        self.member.enrolment.node
    }

    /// Returns what the machine says of the component's state.
    pub fn note(&self) -> &str {
        self.report.map_or("as it last told", |report| &report.note)
    }

    /// Returns the name that means it alone. That of a main process would also mean the application's other processes.
    pub fn own_name(&self, agent: &AgentStatus) -> String {
        let mut neighbours =
            agent.health.report_of(&self.node()).into_iter().flat_map(|machine| &machine.components);
        if neighbours.any(|report| report.traits.application.as_ref() == Some(self.component)) {
            return format!("{}-{MAIN_PROCESS}", self.component);
        }
        self.component.to_string()
    }

    pub fn figures(&self) -> Figures {
        self.report.map(|report| report.figures).unwrap_or_default()
    }

    /// What can be done to it on this machine alone. A scale still lacks its number.
    pub fn operations(&self, wording: &Wording) -> Vec<Operation> {
        let Some(report) = self.report else { return Vec::new() };
        let machine = wording.names.argument(&self.node());
        let traits = &report.traits;
        let new = |verb| Operation::new(verb).of(self.component).on(&machine);

        let mut operations = Vec::new();
        if has_process(report) {
            let start = if self.standing == Standing::Stopped { Verb::Start } else { Verb::Restart };
            operations.extend([new(Verb::Logs), new(start)]);
        }
        let (min_instances, max_instances) = traits.instances;
        if min_instances < max_instances {
            operations.push(new(Verb::Scale));
        }
        for task in &traits.tasks {
            operations.push(new(Verb::Task).with(task));
        }
        operations
    }
}

/// Whether the component runs a program, unlike settings, for example.
pub fn has_process(report: &ComponentReport) -> bool {
    report.traits.downtime.is_some()
}

fn reported_standing(report: &ComponentReport) -> Standing {
    if report.state == ComponentState::Stopped {
        Standing::Stopped
    } else if report.state == ComponentState::Failed || report.health == Some(Health::Unhealthy) {
        Standing::Unhealthy
    } else if report.is_ready() {
        Standing::Ready
    } else if report.is_on_trial {
        Standing::OnTrial
    } else {
        Standing::NotReady
    }
}

/// Lists all installations that the agent knows of. `records` name the releases that the fleet no longer keeps.
pub fn installations<'a>(agent: &'a AgentStatus, records: &'a [RolloutRecord]) -> Vec<Installation<'a>> {
    let status = &agent.node;
    let index = StatusIndex::new(agent, records);
    let mut found = Vec::new();
    for member in &status.members {
        if let Some(machine) = agent.health.report_of(&member.enrolment.node) {
            found.extend(machine.components.iter().map(|report| index.read_report(member, report)));
        } else {
            found
                .extend(member.installed.iter().filter_map(|installed| index.read_beacon(member, installed)));
        }
    }

    let present: BTreeSet<_> =
        found.iter().map(|installation| (installation.node(), installation.component)).collect();
    for behind in &status.behind {
        let component = &behind.component;
        if !present.contains(&(behind.node, component))
            && let Some(member) = super::member(status, &behind.node)
        {
            found.push(Installation {
                member,
                component,
                version: None,
                standing: Standing::Missing,
                report: None,
            });
        }
    }
    if lacks_beacons(status) {
        found.extend(presumed_installations(agent, &found));
    }
    found
}

/// Returns what the machines without a report should have, by the releases that others run. Without beacons, a dead
/// machine would otherwise vanish from the sums and from `--machine all`.
fn presumed_installations<'a>(agent: &'a AgentStatus, known: &[Installation<'a>]) -> Vec<Installation<'a>> {
    let status = &agent.node;
    let in_use: BTreeSet<RolloutId> = known.iter().filter_map(|known| Some(known.report?.rollout)).collect();
    let mut expected = BTreeSet::new();
    for rollout in status.rollouts.iter().filter(|rollout| in_use.contains(&rollout.rollout)) {
        let has_replicas = status.placement.groups.iter().any(|group| group.component == rollout.component);
        if !has_replicas {
            let audience = status.members.iter().filter(|member| rollout.select.selects(&member.enrolment));
            expected.extend(audience.map(|member| (member.enrolment.node, &rollout.component)));
        }
    }
    for group in &status.placement.groups {
        expected.extend(group.replicas.iter().map(|replica| (replica.node, &group.component)));
    }
    for installation in known {
        expected.remove(&(installation.node(), installation.component));
    }

    let mut presumed = Vec::new();
    for (node, component) in expected {
        let Some(member) = super::member(status, &node) else { continue };
        if agent.health.report_of(&node).is_none() && !member.enrolment.is_device() {
            presumed.push(Installation {
                member,
                component,
                version: None,
                standing: Standing::NotKnown,
                report: None,
            });
        }
    }
    presumed
}

/// The parts of a status that are looked up for every member.
struct StatusIndex<'a> {
    agent: &'a AgentStatus,
    /// Each release's component, and its version if that is still known.
    releases: BTreeMap<RolloutId, (&'a ComponentName, Option<&'a str>)>,
    votes: BTreeMap<(RolloutId, NodeId), VoteState>,
    /// What machines have told as an unhealthy component.
    unhealthy: BTreeSet<(NodeId, &'a ComponentName)>,
}

impl<'a> StatusIndex<'a> {
    fn new(agent: &'a AgentStatus, records: &'a [RolloutRecord]) -> Self {
        let mut releases = BTreeMap::new();
        let mut votes = BTreeMap::new();
        for ended in &agent.node.ended {
            releases.insert(ended.rollout, (&ended.component, None));
        }
        for record in records {
            releases.insert(record.rollout, (&record.component, Some(record.version.as_str())));
        }
        for rollout in &agent.node.rollouts {
            releases.insert(rollout.rollout, (&rollout.component, Some(rollout.version.as_str())));
            for vote in &rollout.votes {
                if let Some(state) = vote.state {
                    votes.insert((rollout.rollout, vote.node), state);
                }
            }
        }

        let mut unhealthy = BTreeSet::new();
        for trouble in &agent.health.troubles {
            if trouble.kind == TroubleKind::Unhealthy
                && let Some(component) = &trouble.component
            {
                unhealthy.insert((trouble.node, component));
            }
        }
        Self { agent, releases, votes, unhealthy }
    }

    fn read_report(&self, member: &'a MemberStatus, report: &'a ComponentReport) -> Installation<'a> {
        let component = &report.component;
        let mut standing = reported_standing(report);
        if standing != Standing::Stopped && self.unhealthy.contains(&(member.enrolment.node, component)) {
            standing = Standing::Unhealthy;
        }
        Installation { member, component, version: Some(&report.version), standing, report: Some(report) }
    }

    /// Returns `None` for a release of which not even the component is known.
    fn read_beacon(&self, member: &'a MemberStatus, installed: &BeaconInstalled) -> Option<Installation<'a>> {
        let status = &self.agent.node;
        let node = member.enrolment.node;
        let &(component, version) = self.releases.get(&installed.rollout)?;

        let is_lost = self.agent.health.is_unanswered(&node) || is_silent(status, member, SILENT_AFTER_MS);
        let standing = if is_lost {
            Standing::NotKnown
        } else if self.unhealthy.contains(&(node, component)) {
            Standing::Unhealthy
        } else {
            let vote = || self.votes.get(&(installed.rollout, node)).copied();
            match MemberHealth::with_vote(status, member, installed, vote) {
                MemberHealth::Healthy => Standing::Ready,
                MemberHealth::OnTrial => Standing::OnTrial,
                MemberHealth::Unhealthy => Standing::Unhealthy,
                MemberHealth::Unproven => Standing::NotReady,
            }
        };
        Some(Installation { member, component, version, standing, report: None })
    }
}

/// One component in one environment.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    pub component: ComponentName,
    /// The application of which it is a further process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<ComponentName>,
    /// Where one of its machines serves it: a ready one, if there is any.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub addresses: Vec<ServiceAddress>,
    /// The ring, which is empty for machines without one, and for replicas that may be in several.
    pub environment: String,
    /// The versions with the number of their machines, the commonest first.
    pub versions: Vec<(String, usize)>,
    /// How many machines have it ready, not counting devices.
    pub ready: usize,
    pub wanted: usize,
    /// How many of its machines do not answer.
    #[serde(skip)]
    pub not_known: usize,
    /// On how many machines an operator has stopped it.
    #[serde(skip)]
    pub stopped: usize,
    #[serde(skip)]
    pub is_scaled_to_zero: bool,
    /// A rollout or a trial is under way, and no machine has failed, is lost or is stopped.
    #[serde(skip)]
    pub is_arriving: bool,
    pub devices: usize,
    pub has_replicas: bool,
    /// It has a process somewhere.
    #[serde(skip)]
    pub runs: bool,
    #[serde(flatten)]
    pub figures: Figures,
    /// The figures of the last quarter of an hour.
    #[serde(skip)]
    pub recent: Vec<Figures>,
}

/// Returns the one ring that a group's replicas can be in, whether or not its release names that.
pub(super) fn environment_of_group<'a>(agent: &'a AgentStatus, group: &'a GroupStatus) -> &'a str {
    if let [ring] = &group.audience.rings[..] {
        return ring;
    }
    let enrolments = agent.node.members.iter().map(|member| &member.enrolment);
    let mut hosts = enrolments.filter(|host| group.audience.selects(host) && !host.is_device());
    let Some(first) = hosts.next() else { return "" };
    if hosts.all(|host| host.ring == first.ring) { &first.ring } else { "" }
}

/// Returns the environment of the row that the installation counts in.
pub fn environment_of<'a>(agent: &'a AgentStatus, installation: &Installation<'a>) -> &'a str {
    let groups = agent.node.placement.groups.iter();
    let mut matching = groups.filter(|group| {
        group.component == *installation.component && group.audience.selects(&installation.member.enrolment)
    });
    match matching.next_back() {
        Some(group) => environment_of_group(agent, group),
        None => &installation.member.enrolment.ring,
    }
}

/// Sums up each component in each environment. An application's processes stand together, and those
/// applications come first that lack ready machines.
pub fn rows(agent: &AgentStatus, installations: &[Installation<'_>], signed: &Fleet) -> Vec<Row> {
    let placement = current_placement(&agent.node);
    let mut sources = BTreeMap::<_, RowSource<'_>>::new();
    for installation in installations {
        let key = (installation.component, environment_of(agent, installation));
        sources.entry(key).or_default().installations.push(*installation);
    }
    for group in &placement.groups {
        let key = (&group.component, environment_of_group(agent, group));
        sources.entry(key).or_default().groups.push(group);
    }

    let mut rows = Vec::new();
    for ((component, environment), source) in sources {
        let mut row = source.sum_up(agent, component, environment);
        // A process belongs to its application also while no machine reports it.
        if let Some(release) = signed.installed(component, &row.audience()).first() {
            row.application = release.definition.application.clone().or(row.application);
        }
        rows.push(row);
    }

    let group = |row: &Row| (row.application_name().clone(), row.environment.clone());
    let unwell: BTreeSet<_> = rows.iter().filter(|row| !row.is_well()).map(group).collect();
    rows.sort_by_cached_key(|row| (!unwell.contains(&group(row)), group(row)));
    rows
}

/// Sums up the component of `row` anew, from only these of its installations.
pub(crate) fn part_of(agent: &AgentStatus, row: &Row, installations: Vec<Installation<'_>>) -> Row {
    let source = RowSource { installations, groups: Vec::new() };
    source.sum_up(agent, &row.component, &row.environment)
}

/// The installations and the groups of replicas that count in one row.
#[derive(Default)]
struct RowSource<'a> {
    installations: Vec<Installation<'a>>,
    groups: Vec<&'a GroupStatus>,
}

impl RowSource<'_> {
    fn sum_up(&self, agent: &AgentStatus, component: &ComponentName, environment: &str) -> Row {
        // A device that has sent a report counts as a machine.
        let mut machines = self.installations.clone();
        machines.retain(|machine| machine.report.is_some() || !machine.member.enrolment.is_device());
        let ready = machines.iter().filter(|machine| machine.standing == Standing::Ready).count();
        let reports: Vec<_> = machines.iter().filter_map(|machine| machine.report).collect();
        let series: Vec<_> = reports.iter().map(|report| &report.recent[..]).collect();

        let has_replicas = !self.groups.is_empty();
        let wanted = if has_replicas {
            self.groups.iter().map(|group| usize::from(group.wanted)).sum()
        } else {
            machines.len()
        };
        Row {
            component: component.clone(),
            application: reports.iter().find_map(|report| report.traits.application.clone()),
            addresses: self.addresses(agent),
            environment: environment.to_owned(),
            versions: self.versions(),
            ready: ready + self.unreported_ready_replicas(agent),
            wanted,
            not_known: machines.iter().filter(|machine| machine.standing == Standing::NotKnown).count(),
            stopped: machines.iter().filter(|machine| machine.standing == Standing::Stopped).count(),
            is_scaled_to_zero: has_replicas && self.groups.iter().all(|group| is_scaled_to_zero(group)),
            is_arriving: is_arriving(agent, component, environment, &machines),
            devices: self.installations.len() - machines.len(),
            has_replicas,
            runs: has_replicas || reports.iter().any(|report| has_process(report)),
            figures: Figures::total(reports.iter().map(|report| report.figures)),
            recent: Figures::total_series(&series),
        }
    }

    fn addresses(&self, agent: &AgentStatus) -> Vec<ServiceAddress> {
        let with_ports = self
            .installations
            .iter()
            .filter(|installation| installation.report.is_some_and(|report| !report.traits.ports.is_empty()));
        let best = with_ports
            .max_by_key(|installation| (installation.standing, installation.node() == agent.node.node));
        best.map(|installation| addresses::of(agent, installation)).unwrap_or_default()
    }

    fn versions(&self) -> Vec<(String, usize)> {
        let mut counts = BTreeMap::<&str, usize>::new();
        for version in self.installations.iter().filter_map(|installation| installation.version) {
            *counts.entry(version).or_default() += 1;
        }
        if counts.is_empty()
            && let Some(group) = self.groups.first()
        {
            counts.insert(&group.version, 0);
        }

        let mut versions: Vec<_> =
            counts.into_iter().map(|(version, machines)| (version.to_owned(), machines)).collect();
        versions.sort_by_key(|(_, machines)| Reverse(*machines));
        versions
    }

    /// Counts the ready replicas that are in no report or beacon. In a large fleet, only the grantors know of most.
    fn unreported_ready_replicas(&self, agent: &AgentStatus) -> usize {
        let is_only_presumed = |installation: &Installation<'_>| {
            installation.standing == Standing::NotKnown
                && installation.version.is_none()
                && !agent.health.is_unanswered(&installation.node())
        };
        let is_reported = |node: NodeId| {
            agent.health.report_of(&node).is_some()
                || self
                    .installations
                    .iter()
                    .any(|installation| installation.node() == node && !is_only_presumed(installation))
        };
        let replicas = self.groups.iter().flat_map(|group| &group.replicas);
        replicas.filter(|replica| replica.is_ready() && !is_reported(replica.node)).count()
    }
}

/// Whether the machines that are not ready are only waiting for a release, or trying it.
fn is_arriving(
    agent: &AgentStatus,
    component: &ComponentName,
    environment: &str,
    machines: &[Installation<'_>],
) -> bool {
    let has = |standing: Standing| machines.iter().any(|machine| machine.standing == standing);
    if has(Standing::Unhealthy) || has(Standing::NotKnown) || has(Standing::Stopped) {
        return false;
    }
    let mut rollouts = agent.node.rollouts.iter().filter(|rollout| rollout.component == *component);
    if rollouts.any(|rollout| goes_on(rollout) && environments::includes(&rollout.select, environment)) {
        return true;
    }
    // A machine that catches up has its trial after the rollout has ended.
    has(Standing::OnTrial) && !has(Standing::Missing) && !has(Standing::NotReady)
}

impl Row {
    /// Returns the machines that it sums up.
    pub(crate) fn audience(&self) -> Select {
        if self.environment.is_empty() {
            Select::default()
        } else {
            groundswell_application::environment(&self.environment)
        }
    }

    /// Whether the installation is one of those that it sums up.
    pub(crate) fn counts(&self, agent: &AgentStatus, installation: &Installation<'_>) -> bool {
        *installation.component == self.component && environment_of(agent, installation) == self.environment
    }

    /// Returns the name of its application, which for a main process is its own.
    pub fn application_name(&self) -> &ComponentName {
        self.application.as_ref().unwrap_or(&self.component)
    }

    pub fn severity(&self) -> Severity {
        if self.wanted == 0 {
            Severity::Plain
        } else if self.is_well() {
            Severity::Good
        } else if self.is_arriving {
            Severity::Plain
        } else if self.ready == 0 && !self.is_stopped() {
            Severity::Bad
        } else {
            Severity::Warn
        }
    }

    pub fn is_well(&self) -> bool {
        self.ready >= self.wanted
    }

    /// Whether it lacks ready machines for another reason than a release on its way.
    pub fn has_problem(&self) -> bool {
        !self.is_well() && !self.is_arriving
    }

    /// Whether an operator has stopped it wherever it should run.
    pub fn is_stopped(&self) -> bool {
        self.wanted > 0 && self.ready == 0 && self.stopped >= self.wanted
    }

    /// Lists the versions, as in `2.0`, or `2.0 (4), 1.9 (1)`.
    pub fn describe_versions(&self) -> String {
        match &self.versions[..] {
            [] => "-".to_owned(),
            [(version, _)] => version.clone(),
            versions => {
                let each: Vec<_> =
                    versions.iter().map(|(version, machines)| format!("{version} ({machines})")).collect();
                truncated_list(&each, VERSIONS_SHOWN)
            }
        }
    }

    /// Returns the cells for a terminal: component, environment, versions, ready, requests, errors, latency and the
    /// chart.
    pub fn cells(&self) -> [String; 8] {
        let [requests, errors, latency] = Figure::OF_REQUESTS.map(|figure| figure.describe(&self.figures));
        let environment = if self.environment.is_empty() { "-" } else { &self.environment };
        [
            self.component.to_string(),
            environment.to_owned(),
            self.describe_versions(),
            self.describe_ready(),
            requests,
            errors,
            latency,
            sparkline(&self.recent),
        ]
    }

    /// Says how many are ready, as in `4 of 5`. Devices may be off, and are only counted.
    pub fn describe_ready(&self) -> String {
        if self.is_scaled_to_zero {
            return "scaled to 0".to_owned();
        }
        let machines = if self.is_stopped() {
            "stopped".to_owned()
        } else {
            format!("{} of {}", self.ready, self.wanted)
        };
        let devices = count(self.devices as u64, "device");
        match (self.wanted, self.devices) {
            (_, 0) => machines,
            (0, _) => devices,
            _ => format!("{machines}, {devices}"),
        }
    }

    /// What can be done to it on all its machines. A scale still lacks its number.
    pub fn operations(&self, rows: &[Self]) -> Vec<Operation> {
        let has_others = rows
            .iter()
            .any(|other| other.component == self.component && other.environment != self.environment);
        let new = |verb| {
            Operation::new(verb).of(&self.component).within(if has_others { &self.environment } else { "" })
        };
        // Machines without a ring cannot be named by one.
        let can_name_machines = !has_others || !self.environment.is_empty();

        let mut operations = Vec::new();
        if self.runs {
            operations.push(new(Verb::Logs).on("all"));
        }
        if !self.component.is_os() {
            operations.push(new(Verb::Rollback));
        }
        if self.runs && can_name_machines {
            operations.push(new(Verb::Restart).on("all"));
        }
        if self.has_replicas {
            operations.push(new(Verb::Scale));
        }
        operations
    }
}

/// One of the [`Figures`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Figure {
    Requests,
    Errors,
    Latency,
    Cpu,
    Memory,
}

impl Figure {
    pub const OF_REQUESTS: [Self; 3] = [Self::Requests, Self::Errors, Self::Latency];

    pub fn of(self, figures: &Figures) -> Option<Value> {
        match self {
            Self::Requests => figures.requests,
            Self::Errors => figures.errors,
            Self::Latency => figures.latency,
            Self::Cpu => figures.cpu,
            Self::Memory => figures.memory,
        }
    }

    pub fn amount(self, value: Value) -> String {
        match self {
            Self::Requests => amount(value, Unit::Plain) + "/s",
            Self::Errors | Self::Cpu => amount(value, Unit::Share),
            Self::Latency => amount(value, Unit::Seconds),
            Self::Memory => amount(value, Unit::Bytes),
        }
    }

    /// Returns the amount, or a dash if it is not measured.
    pub fn describe(self, figures: &Figures) -> String {
        self.of(figures).map_or_else(|| "-".to_owned(), |value| self.amount(value))
    }
}

/// Draws the requests as a line of bars, for terminals. `!` marks a time that [`has_errors`].
pub fn sparkline(points: &[Figures]) -> String {
    const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
    let highest = points.iter().filter_map(|point| point.requests).max().unwrap_or(0).max(1);
    let bar = |point: &Figures| match point.requests {
        _ if has_errors(point) => '!',
        Some(requests) => BARS[usize::try_from(i128::from(requests) * 7 / i128::from(highest)).unwrap_or(0)],
        None => ' ',
    };
    points.iter().map(bar).collect()
}

/// Whether more than one request in a hundred failed.
pub fn has_errors(figures: &Figures) -> bool {
    figures.errors.is_some_and(|share| share > 10_000)
}

/// Says how much of the fleet the rows and the troubles stand on, unless that is all of it.
pub fn coverage(agent: &AgentStatus) -> Option<String> {
    let status = &agent.node;
    let health = &agent.health;
    if status.check_in.is_some() {
        return Some("a device knows only its own health".to_owned());
    }
    if super::member(status, &status.node).is_none() {
        return Some("this machine is not a member, and cannot ask any".to_owned());
    }

    let always_on = status.members.iter().filter(|member| !member.enrolment.is_device());
    let machines = always_on.clone().count();
    if health.is_uncertain {
        return Some(format!(
            "it is not known whether {} of {machines} machines are healthy",
            health.unreported
        ));
    }
    if health.unreported > 0 {
        return Some(format!(
            "the figures of {} of {machines} machines have not come yet",
            health.unreported
        ));
    }
    if health.reports.len() + health.unanswered.len() >= machines {
        return undecided(agent);
    }

    let mut unreported: Vec<NodeId> = always_on.map(|member| member.enrolment.node).collect();
    unreported.retain(|node| health.report_of(node).is_none() && !health.is_unanswered(node));
    Some(format!("no report has come from {}", Wording::of(status).machines(&unreported)))
}

/// Names a service that is neither well nor in trouble: it is being installed or has just started, or its probe has
/// not failed often enough.
fn undecided(agent: &AgentStatus) -> Option<String> {
    let mut undecided = Vec::new();
    for machine in &agent.health.reports {
        for report in &machine.components {
            let is_about_it = |trouble: &Trouble| {
                trouble.node == machine.node && trouble.component.as_ref() == Some(&report.component)
            };
            if reported_standing(report) == Standing::NotReady
                && !agent.health.troubles.iter().any(is_about_it)
            {
                undecided.push((machine.node, &report.component));
            }
        }
    }
    for lag in agent.node.behind.iter().filter(|lag| lag.reason == BehindReason::UnderWay) {
        let machine = agent.health.report_of(&lag.node);
        if machine.is_some_and(|machine| machine.component(&lag.component).is_none()) {
            undecided.push((lag.node, &lag.component));
        }
    }

    let ((node, component), others) = undecided.split_first()?;
    let name = super::member(&agent.node, node).and_then(|member| member.enrolment.description.name.clone());
    let mut text = format!("{component} is not ready yet on {}", name.unwrap_or_else(|| node.short()));
    if !others.is_empty() {
        text += &format!(", like {} more", others.len());
    }
    Some(text)
}
