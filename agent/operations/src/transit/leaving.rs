//! The steps on the machine that a service leaves: stopping and saving it, and starting it again after a failure.

use std::time::{Duration, Instant};

use groundswell_api::calls::permit::Order;
use groundswell_api::calls::request;
use groundswell_api::components::{Action, ActionOutcome};
use groundswell_api::reports::ComponentReport;
use groundswell_explain::replicas::name;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;

use super::{Executor, Site};
use crate::copies::{FoundCopy, copies_of};
use crate::courier::{POLL_INTERVAL, poll};
use crate::incomplete;
use crate::members::Machine;
use crate::risks::Risk;

/// A problem that its machine shows for so long is not that of an earlier copy.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(30);
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// How the copy of a snapshot fares.
enum Copying {
    Done(Box<FoundCopy>),
    UnderWay,
    Hindered(String),
}

impl Executor<'_> {
    pub(super) fn await_trials(
        &self,
        machine: &Machine,
        components: &[ComponentName],
    ) -> Result<(), Problem> {
        let _spinner = self.courier.context.observer.spinner(&format!("waiting for the trial on {machine}"));
        loop {
            let report = self.courier.report_of(machine)?;
            if !components.iter().filter_map(|name| report.component(name)).any(|own| own.is_on_trial) {
                return Ok(());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(super) fn check_last_gap(&mut self, site: &Site) -> Result<(), Problem> {
        match incomplete::latest_gap(self.courier.daemon, site.machine.node, &site.component) {
            Some(_) => self.save(site),
            None => Ok(()),
        }
    }

    pub(super) fn stop(&mut self, machine: &Machine, groups: &[GroupStatus]) -> Result<(), Problem> {
        let report = self.courier.report_of(machine)?;
        // One that has no version there yet cannot be stopped, and writes nothing.
        for group in groups.iter().rev().filter(|group| report.component(&group.component).is_some()) {
            self.stopped_at.get_or_insert_with(Instant::now);
            // An order whose answer is lost may have been carried out.
            self.stopped.insert(0, (machine.clone(), group.clone()));
            self.act(machine, &group.component, Action::Stop, &format!("stopping {}", group.component))?;
        }
        Ok(())
    }

    pub(super) fn save(&mut self, site: &Site) -> Result<(), Problem> {
        let Site { component, machine } = site;
        let outcome =
            self.act(machine, component, Action::Snapshot, &format!("saving the state of {component}"))?;
        let Some(unix_ms) = outcome.snapshot_unix_ms else {
            let why = format!("{machine} does not say which snapshot of {component} it has made");
            return Err(self.courier.refusal(&why, "check `swell snapshot list` there, and try again"));
        };
        self.refuse_incomplete(site, unix_ms)?;
        self.record.saved_unix_ms.insert(component.clone(), unix_ms);
        Ok(())
    }

    /// Fails if data would stay behind on the old machine, since its snapshot of that time lacks it.
    fn refuse_incomplete(&self, site: &Site, unix_ms: u64) -> Result<(), Problem> {
        if self.courier.context.accepts(Risk::LostData) {
            return Ok(());
        }
        let Site { component, machine } = site;
        let all = self.courier.ask(machine, &request::Snapshots { component: component.clone() })?;
        if !all.iter().any(|snapshot| snapshot.unix_ms == unix_ms && snapshot.left_out.is_some()) {
            return Ok(());
        }

        let gap = incomplete::latest_gap(self.courier.daemon, machine.node, component);
        let lacks = gap.map_or_else(|| incomplete::UNNAMED.to_owned(), |(lacks, _)| literal(&lacks));
        let why = format!("the snapshot of {site} is incomplete: it lacks {lacks}");
        let todo = format!("fix that, or leave that part behind with {}", Risk::LostData);
        Err(self.courier.refusal(&why, &todo))
    }

    /// Waits for the copy of the snapshot that was just saved.
    pub(super) fn await_copy(&self, from: &Site, holders: &[NodeId]) -> Result<FoundCopy, Problem> {
        let component = &from.component;
        let _spinner = self.courier.context.observer.spinner(&format!("copying the state of {component}"));
        let mut last_without_problem = Instant::now();
        loop {
            match self.look_for_copy(from, holders, self.record.saved_unix_ms[component]) {
                Copying::Done(found) => return Ok(*found),
                Copying::UnderWay => last_without_problem = Instant::now(),
                Copying::Hindered(why) if last_without_problem.elapsed() >= PROBLEM_TIMEOUT => {
                    let why = format!("the state of {component} was not copied: {why}");
                    return Err(self.courier.refusal(&why, "fix that"));
                }
                Copying::Hindered(_) => {}
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Looks for the copy of exactly this snapshot, since a later time may be that of a clock that was ahead.
    fn look_for_copy(&self, from: &Site, holders: &[NodeId], snapshot_ms: u64) -> Copying {
        let Site { component, machine } = from;
        let daemon = self.courier.daemon;
        let views = match daemon.ask(machine.node, &request::State) {
            Ok(views) => views,
            Err(error) => return Copying::Hindered(error.text_with_name(&machine.to_string())),
        };
        let Some(view) = views.into_iter().find(|view| view.component == *component) else {
            return Copying::Hindered(format!("{machine} has not begun to copy it"));
        };

        // A scheduled snapshot may have followed, so the view need not show this one.
        if !view.holders.is_empty() {
            let mut copies = copies_of(component, machine.node, holders, daemon).into_iter();
            if let Some(found) = copies.find(|found| found.copy.head.unix_ms == snapshot_ms) {
                return Copying::Done(Box::new(found));
            }
            if view.unix_ms == Some(snapshot_ms) {
                return Copying::Hindered("the members that keep its copy do not answer".to_owned());
            }
        }
        match view.problem {
            Some(why) if view.is_failing => Copying::Hindered(why),
            _ => Copying::UnderWay,
        }
    }

    /// Starts what was stopped. Returns the words that end the hint of the error which has led to this.
    pub(super) fn start_again(&self) -> String {
        let Some((machine, _)) = self.stopped.first() else { return String::new() };
        let groups = Vec::from_iter(self.stopped.iter().map(|(_, group)| group));
        let label = format!("starting it on {machine} again");
        let mut has_started = true;
        for group in &groups {
            has_started &= self.act(machine, &group.component, Action::Start, &label).is_ok();
        }

        let _spinner = self.courier.context.observer.spinner(&label);
        let check_ready = || {
            let (report, _) = self.courier.daemon.ask(machine.node, &request::Report).map_err(drop)?;
            let mut reports = groups.iter().map(|group| report.component(&group.component));
            if reports.all(|own| own.is_some_and(ComponentReport::is_ready)) { Ok(()) } else { Err(()) }
        };
        let all = Vec::from_iter(groups.iter().copied().map(name)).join(", ");
        if has_started && poll(RESTART_TIMEOUT, check_ready).is_ok() {
            return format!("; {machine} runs {all} again");
        }
        format!("; {all} may be down on {machine}: see `swell status`, and use `swell component start`")
    }

    fn act(
        &self,
        machine: &Machine,
        component: &ComponentName,
        action: Action,
        label: &str,
    ) -> Result<ActionOutcome, Problem> {
        self.courier.give(machine, Order::Act { component: component.clone(), action }, label)
    }
}
