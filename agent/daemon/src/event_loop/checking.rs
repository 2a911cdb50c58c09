//! Connects [the fleet's health](crate::health) to the agent and to its notifications.

use std::sync::Arc;
use std::time::Duration;

use groundswell_api::maintenance::{Outcome, Resource};
use groundswell_api::messages::AgentStatus;
use groundswell_api::output::without_output;
use groundswell_api::reports::{
    ComponentPast, MachineReport, MachineResources, Period, TroubleKind, Troubles,
};
use groundswell_protocol::facts::BeaconInstalled;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::ComponentStatus;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_reporting::notifications::claims::Witnesses;
use groundswell_units::clock::unix_ms;
use tokio::time::{Instant, sleep};

use super::Agent;
use super::backend::AgentBackend;
use crate::control::Backend;
use crate::health::exchange::{Members, REPEAT_EVERY};
use crate::health::own::{Look, Seen};

pub(super) const REVIEW_EVERY: Duration = Duration::from_secs(2);
const NOTIFY_EVERY: Duration = Duration::from_secs(5);
/// A status lists every member, so a large fleet takes them less often.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);
/// How long a machine that leaves the messages to others stays with that.
const STANDS_BY_FOR: Duration = Duration::from_secs(600);

impl Agent {
    fn look(&self) -> Look {
        let now = self.clock.now();
        let seen = |status: ComponentStatus| {
            let shown = self.components.statuses().get(&status.component)?;
            let shown = shown.borrow();
            Some(Seen {
                view: shown.view(&status.component),
                traits: shown.traits.clone(),
                needs: shown.needs.iter().map(|need| need.component.clone()).collect(),
                history: shown.history.clone(),
                status,
            })
        };
        let failing = self.reporting.notifier.views().into_iter().filter(|one| one.warning().is_some());
        Look {
            node: self.link.own_node(),
            components: self.node.component_statuses(now).into_iter().filter_map(seen).collect(),
            behind: self.node.own_behind(now),
            maintenance: self.maintenance.view(),
            failing_receivers: failing.map(|one| one.name).collect(),
            unix_ms: unix_ms(),
            running_s: now.0 / 1000,
        }
    }

    pub(super) fn review_health(&mut self) -> Look {
        let look = self.look();
        self.health.review(&look);
        self.exchange.set_own(self.health.troubles());
        look
    }

    pub(super) fn machine_report(&mut self) -> (MachineReport, Troubles) {
        let look = self.review_health();
        let report = MachineReport {
            node: look.node,
            agent: self.about.version.clone(),
            started_unix_ms: self.about.started_unix_ms,
            clock_ahead_ms: 0,
            components: look
                .components
                .iter()
                .filter_map(|seen| self.health.report(seen, look.running_s))
                .collect(),
            routes: self.link.routes(),
            warnings: self.warnings(&look),
            receivers: self.reporting.notifier.receivers(),
            resources: MachineResources {
                cores: self.capacity.total.cpu_milli / 1000,
                load_milli: load_milli(),
                memory_bytes: self.capacity.total.memory_bytes,
                available_memory_bytes: available_memory_bytes(),
                disks: look.maintenance.disks,
            },
        };
        (report, Troubles { unix_ms: look.unix_ms, all: self.health.troubles() })
    }

    fn warnings(&self, look: &Look) -> Vec<String> {
        let mut all: Vec<String> = self.reporting.audit.view().warning().into_iter().collect();
        all.extend(
            self.is_journal_failing
                .then(|| "its journal cannot be written, so it signs nothing: check its disk".to_owned()),
        );
        let tokens = look.maintenance.warnings.iter().filter(|one| one.of == Resource::Token);
        all.extend(tokens.map(|one| format!("{}: {}", one.what, one.todo)));
        all.extend(self.link.notices().iter().map(|one| format!("{}: {}", one.what, one.todo)));
        let jobs =
            look.maintenance.jobs.iter().filter_map(|job| Some((&job.name, job.runs.first()?.outcome)));
        all.extend(jobs.filter(|(_, outcome)| *outcome != Outcome::Ok).map(|(name, outcome)| {
            format!("its job {name} has {}: `swell maintenance list` there says why", outcome.as_str())
        }));
        let copies = self.membership.view().copies.into_iter().filter(|copy| copy.is_failing);
        all.extend(copies.filter_map(|copy| {
            Some(format!("the state of {} is not copied: {}", copy.component, without_output(&copy.problem?)))
        }));
        all
    }

    pub(super) fn component_past(&self, component: &ComponentName, period: Period) -> ComponentPast {
        let history = self.components.statuses().get(component).map(|status| status.borrow().history.clone());
        let points = self.health.points(component, period, self.clock.now().0 / 1000);
        ComponentPast { points, history: history.unwrap_or_default() }
    }
}

fn load_milli() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/loadavg").ok()?;
    Some(text.split(' ').next()?.replace('.', "").parse::<u64>().ok()? * 10)
}

fn available_memory_bytes() -> Option<u64> {
    let text = std::fs::read_to_string("/proc/meminfo").ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("MemAvailable:"))?;
    Some(line.split_whitespace().next()?.parse::<u64>().ok()? * 1024)
}

/// A beacon may be minutes old, and lists only some of many components.
pub(super) fn correct_beacons(status: &mut AgentStatus) {
    let AgentStatus { node, health, .. } = status;
    for report in &health.reports {
        let Ok(index) = node.members.binary_search_by_key(&report.node, |member| member.enrolment.node)
        else {
            continue;
        };
        let installed = report
            .components
            .iter()
            .map(|one| BeaconInstalled { rollout: one.rollout, healthy: one.is_ready() });
        node.members[index].installed = installed.collect();
    }
    for trouble in health.troubles.iter().filter(|trouble| trouble.kind == TroubleKind::Unhealthy) {
        let Ok(index) = node.members.binary_search_by_key(&trouble.node, |member| member.enrolment.node)
        else {
            continue;
        };
        let releases = node.rollouts.iter().filter(|one| Some(&one.component) == trouble.component.as_ref());
        for release in releases {
            let installed = node.members[index].installed.iter_mut();
            installed.filter(|one| one.rollout == release.rollout).for_each(|one| one.healthy = false);
        }
    }
}

impl Members for AgentBackend {
    fn own_node(&self) -> NodeId {
        self.link.own_node()
    }

    fn census(&self) -> Option<Arc<Census>> {
        self.membership.bundle()?.census().cloned()
    }

    fn linked(&self) -> Vec<NodeId> {
        self.link.connected()
    }
}

impl AgentBackend {
    /// Passes the fleet's troubles on to this machine's receivers, if it has any.
    pub(super) async fn notify_of_troubles(self) {
        let began = Instant::now();
        let mut decided_at = None::<Instant>;
        loop {
            sleep(NOTIFY_EVERY).await;
            let Some(receiver) = self.notifier.receivers().into_iter().next() else { continue };
            if decided_at.is_none_or(|at| at.elapsed() > STANDS_BY_FOR) {
                if self.stands_by(&receiver).await {
                    sleep(STANDS_BY_FOR).await;
                    continue;
                }
                decided_at = Some(Instant::now());
            }
            self.exchange.ask_collectors(&self).await;
            let status = Backend::status(&self).await;
            // Until then, a trouble that was told before this start may not have been told again.
            self.notifier.observe_troubles(&status, began.elapsed() > REPEAT_EVERY * 3 / 2);
            sleep(PAUSE_PER_MEMBER * u32::try_from(status.node.members.len()).unwrap_or(u32::MAX)).await;
        }
    }
}
