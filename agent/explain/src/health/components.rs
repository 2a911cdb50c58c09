//! What runs on which machine, and the sums for each component and environment.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_api::components::ComponentState;
use groundswell_api::messages::AgentStatus;
use groundswell_api::reports::{ComponentReport, Figures, Trouble, TroubleKind};
use groundswell_api::rollouts::RolloutRecord;
use groundswell_api::silence::{SILENT_AFTER_MS, is_silent};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::facts::health::Health;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::measure::Value;
use groundswell_protocol::measure::metric::Unit;
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::node::status::MemberStatus;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::{count, truncated_list};
use serde::Serialize;

use super::operation::{Operation, Verb};
use crate::Wording;
use crate::member_health::MemberHealth;

const VERSIONS_SHOWN: usize = 2;

/// The worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Standing {
    Unhealthy,
    /// Its machine does not answer.
    NotKnown,
    /// The machine should have it, and has no version.
    Missing,
    Stopped,
    NotReady,
    OnTrial,
    Ready,
}

impl Standing {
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
    /// Without one, all is from its last beacon or check-in.
    pub report: Option<&'a ComponentReport>,
}

impl Installation<'_> {
    pub fn node(&self) -> NodeId {
        self.member.enrolment.node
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
        let again = if self.standing == Standing::Stopped { Verb::Start } else { Verb::Restart };
        let of_process = traits.downtime.into_iter().flat_map(|_| [new(Verb::Logs), new(again)]);
        let scale = (traits.instances.0 < traits.instances.1).then(|| new(Verb::Scale));
        of_process.chain(scale).chain(traits.tasks.iter().map(|task| new(Verb::Task).with(task))).collect()
    }
}

fn standing_of(report: &ComponentReport, is_troubled: bool) -> Standing {
    match (report.state, report.health) {
        (ComponentState::Stopped, _) => Standing::Stopped,
        (ComponentState::Failed, _) | (_, Some(Health::Unhealthy)) => Standing::Unhealthy,
        _ if is_troubled => Standing::Unhealthy,
        _ if report.is_ready() => Standing::Ready,
        _ if report.is_on_trial => Standing::OnTrial,
        _ => Standing::NotReady,
    }
}

/// All that the agent knows of. `records` name the releases that the fleet no longer keeps.
pub fn installations<'a>(agent: &'a AgentStatus, records: &'a [RolloutRecord]) -> Vec<Installation<'a>> {
    let status = &agent.node;
    let health = &agent.health;
    let ended = status.ended.iter().map(|one| (one.rollout, (&one.component, None)));
    let recorded = records.iter().map(|one| (one.rollout, (&one.component, Some(&*one.version))));
    let kept = status.rollouts.iter().map(|one| (one.rollout, (&one.component, Some(&*one.version))));
    let releases: BTreeMap<RolloutId, _> = ended.chain(recorded).chain(kept).collect();
    let unhealthy = health.troubles.iter().filter(|one| one.kind == TroubleKind::Unhealthy);
    let unhealthy: BTreeSet<_> =
        unhealthy.filter_map(|one| Some((one.node, one.component.as_ref()?))).collect();
    let votes = status.rollouts.iter().flat_map(|one| one.votes.iter().map(|vote| (one.rollout, vote)));
    let votes: BTreeMap<_, _> = votes.filter_map(|(id, vote)| Some(((id, vote.node), vote.state?))).collect();
    let mut all = Vec::new();
    for member in &status.members {
        let node = member.enrolment.node;
        if let Some(report) = health.report_of(&node) {
            all.extend(report.components.iter().map(|one| Installation {
                member,
                component: &one.component,
                version: Some(&one.version),
                standing: standing_of(one, unhealthy.contains(&(node, &one.component))),
                report: Some(one),
            }));
            continue;
        }
        for installed in &member.installed {
            let Some(&(component, version)) = releases.get(&installed.rollout) else { continue };
            let vote = || votes.get(&(installed.rollout, node)).copied();
            let standing = match MemberHealth::with_vote(status, member, installed, vote) {
                _ if health.is_unanswered(&node) || is_silent(status, member, SILENT_AFTER_MS) => {
                    Standing::NotKnown
                }
                _ if unhealthy.contains(&(node, component)) => Standing::Unhealthy,
                MemberHealth::Healthy => Standing::Ready,
                MemberHealth::OnTrial => Standing::OnTrial,
                MemberHealth::Unhealthy => Standing::Unhealthy,
                MemberHealth::Unproven => Standing::NotReady,
            };
            all.push(Installation { member, component, version, standing, report: None });
        }
    }
    let has: BTreeSet<_> = all.iter().map(|one| (one.node(), one.component)).collect();
    let lacking = status.behind.iter().filter(|one| !has.contains(&(one.node, &one.component)));
    all.extend(lacking.filter_map(|one| {
        let member = super::member(status, &one.node)?;
        Some(Installation {
            member,
            component: &one.component,
            version: None,
            standing: Standing::Missing,
            report: None,
        })
    }));
    all
}

/// One component in one environment.
#[derive(Clone, Debug, Serialize)]
pub struct Row {
    pub component: ComponentName,
    /// The ring. Empty for machines without one, and for replicas that may be in any.
    pub environment: String,
    /// Each with the number of its machines, the commonest first.
    pub versions: Vec<(String, usize)>,
    /// Machines, without devices.
    pub ready: usize,
    pub wanted: usize,
    pub devices: usize,
    pub has_replicas: bool,
    /// It has a process somewhere.
    #[serde(skip)]
    pub runs: bool,
    #[serde(flatten)]
    pub figures: Figures,
    /// Over the last quarter of an hour.
    #[serde(skip)]
    pub recent: Vec<Figures>,
}

fn environment_of_group(group: &GroupStatus) -> &str {
    if let [ring] = &group.audience.rings[..] { ring } else { "" }
}

/// The environment of the row that it counts in.
pub fn environment_of<'a>(agent: &'a AgentStatus, one: &Installation<'a>) -> &'a str {
    let groups = agent.node.placement.groups.iter();
    let mut own = groups
        .filter(|group| group.component == *one.component && group.audience.selects(&one.member.enrolment));
    own.next_back().map_or(&one.member.enrolment.ring, environment_of_group)
}

/// Those that lack ready machines come first.
pub fn rows(agent: &AgentStatus, all: &[Installation<'_>]) -> Vec<Row> {
    let mut grouped = BTreeMap::<_, (Vec<&Installation<'_>>, Vec<&GroupStatus>)>::new();
    for one in all {
        grouped.entry((one.component, environment_of(agent, one))).or_default().0.push(one);
    }
    for group in &agent.node.placement.groups {
        grouped.entry((&group.component, environment_of_group(group))).or_default().1.push(group);
    }
    let mut rows: Vec<Row> =
        grouped.into_iter().map(|(subject, (own, groups))| row(agent, subject, &own, &groups)).collect();
    rows.sort_by_key(Row::is_well);
    rows
}

fn row(
    agent: &AgentStatus,
    (component, environment): (&ComponentName, &str),
    all: &[&Installation<'_>],
    groups: &[&GroupStatus],
) -> Row {
    let machines = || all.iter().filter(|one| one.report.is_some() || !one.member.enrolment.is_device());
    let mut versions = BTreeMap::<&str, usize>::new();
    all.iter().filter_map(|one| one.version).for_each(|version| *versions.entry(version).or_default() += 1);
    let mut versions: Vec<_> =
        versions.into_iter().map(|(version, machines)| (version.to_owned(), machines)).collect();
    versions.sort_by_key(|(_, machines)| std::cmp::Reverse(*machines));
    if versions.is_empty() {
        versions.extend(groups.first().map(|group| (group.version.clone(), 0)));
    }
    // In a large fleet, only the grantors know of most replicas.
    let replicas = groups.iter().flat_map(|group| &group.replicas).filter(|replica| replica.is_ready());
    let not_asked = replicas.filter(|replica| {
        agent.health.report_of(&replica.node).is_none() && all.iter().all(|one| one.node() != replica.node)
    });
    let reports = || all.iter().filter_map(|one| one.report);
    Row {
        component: component.clone(),
        environment: environment.to_owned(),
        versions,
        ready: machines().filter(|one| one.standing == Standing::Ready).count() + not_asked.count(),
        wanted: if groups.is_empty() {
            machines().count()
        } else {
            groups.iter().map(|one| usize::from(one.wanted)).sum()
        },
        devices: all.len() - machines().count(),
        has_replicas: !groups.is_empty(),
        runs: !groups.is_empty() || reports().any(|report| report.traits.downtime.is_some()),
        figures: Figures::total(reports().map(|report| report.figures)),
        recent: Figures::total_series(&reports().map(|report| &report.recent[..]).collect::<Vec<_>>()),
    }
}

impl Row {
    pub fn is_well(&self) -> bool {
        self.ready >= self.wanted
    }

    /// `2.0`, or `2.0 (4), 1.9 (1)`.
    pub fn describe_versions(&self) -> String {
        match &self.versions[..] {
            [] => "-".to_owned(),
            [(version, _)] => version.clone(),
            all => {
                let each: Vec<_> =
                    all.iter().map(|(version, machines)| format!("{version} ({machines})")).collect();
                truncated_list(&each, VERSIONS_SHOWN)
            }
        }
    }

    /// For a terminal: component, environment, versions, ready, requests, errors, latency and the chart.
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

    /// `4 of 5`. Devices may be off, and are only counted.
    pub fn describe_ready(&self) -> String {
        let machines = format!("{} of {}", self.ready, self.wanted);
        let devices = count(self.devices as u64, "device");
        match (self.wanted, self.devices) {
            (_, 0) => machines,
            (0, _) => devices,
            _ => format!("{machines}, {devices}"),
        }
    }

    /// What can be done to it on all its machines. A scale still lacks its number.
    pub fn operations(&self, all: &[Self]) -> Vec<Operation> {
        let has_others = all
            .iter()
            .any(|other| other.component == self.component && other.environment != self.environment);
        let new = |verb| {
            Operation::new(verb).of(&self.component).within(if has_others { &self.environment } else { "" })
        };
        let mut operations = vec![new(Verb::Rollback)];
        if self.runs {
            operations.insert(0, new(Verb::Logs).on("all"));
            // Machines without a ring cannot be named by one.
            operations
                .extend((!has_others || !self.environment.is_empty()).then(|| new(Verb::Restart).on("all")));
        }
        operations.extend(self.has_replicas.then(|| new(Verb::Scale)));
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

    /// A dash for what is not measured.
    pub fn describe(self, figures: &Figures) -> String {
        self.of(figures).map_or_else(|| "-".to_owned(), |value| self.amount(value))
    }
}

/// The requests as a line of bars, for terminals. `!` marks a time in which more than one in a hundred failed.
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

pub fn has_errors(figures: &Figures) -> bool {
    figures.errors.is_some_and(|share| share > 10_000)
}

/// How much of the fleet the rows and the troubles stand on, unless that is all of it.
pub fn coverage(agent: &AgentStatus) -> Option<String> {
    let status = &agent.node;
    let health = &agent.health;
    let machines = status.members.iter().filter(|member| !member.enrolment.is_device()).count();
    let unknown = machines.saturating_sub(health.reports.len() + health.unanswered.len());
    Some(match () {
        () if status.check_in.is_some() => "a device knows only its own health".to_owned(),
        () if super::member(status, &status.node).is_none() => {
            "this machine is no member, and cannot ask any".to_owned()
        }
        () if unknown == 0 => return undecided(agent),
        () if health.reports.is_empty() => {
            "this agent is too old to ask the others, and knows only whether they are healthy".to_owned()
        }
        () if machines > groundswell_protocol::bounds::JURY_MAX => format!(
            "figures are from {} of {machines} machines; the others report only trouble, and a dead one reports nothing",
            health.reports.len()
        ),
        () => {
            let names = Wording::of(status);
            let nodes =
                status.members.iter().filter(|one| !one.enrolment.is_device()).map(|one| one.enrolment.node);
            let old = Vec::from_iter(
                nodes.filter(|one| health.report_of(one).is_none() && !health.is_unanswered(one)),
            );
            format!(
                "the agent on {} is too old to report more than whether it is healthy",
                names.machines(&old)
            )
        }
    })
}

/// A service that has just started, or whose probe has not failed often enough, is neither well nor in trouble.
fn undecided(agent: &AgentStatus) -> Option<String> {
    let health = &agent.health;
    let all = health.reports.iter().flat_map(|report| report.components.iter().map(|one| (report.node, one)));
    let mut open = all.filter(|(node, one)| {
        let has_trouble =
            |trouble: &Trouble| trouble.node == *node && trouble.component.as_ref() == Some(&one.component);
        standing_of(one, false) == Standing::NotReady && !health.troubles.iter().any(has_trouble)
    });
    let (node, first) = open.next()?;
    let name = super::member(&agent.node, &node).and_then(|one| one.enrolment.description.name.clone());
    let more = match open.count() {
        0 => String::new(),
        more => format!(", like {more} more"),
    };
    Some(format!("{} is not ready yet on {}{more}", first.component, name.unwrap_or_else(|| node.short())))
}
