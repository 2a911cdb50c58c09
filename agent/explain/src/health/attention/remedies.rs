//! Chooses the operations that may mend a machine's trouble, the likeliest first.

use groundswell_api::causes::Obstacle;
use groundswell_api::reports::{Change, ComponentReport, MachineReport, TroubleKind};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_units::formatting::truncated_list;

use super::Item;
use super::survey::Survey;
use crate::health::components::{self, Installation};
use crate::health::operation::{Operation, Verb};
use crate::watch;

/// How many machines a remedy names at most.
pub(super) const MACHINES_MENDED: usize = 8;
const TASKS_OFFERED: usize = 8;
/// For how long an update is suspected. An older one is hardly the cause.
const SUSPECT_FOR_MS: u64 = 24 * 3_600_000;
/// A caller that fails so soon after the update of what it uses is taken to fail because of it.
const JUST_AFTER_MS: u64 = 10 * 60_000;
/// A switch is recorded when it has ended, and the new version gets requests up to this long before.
const SWITCH_TAKES_MS: u64 = 60_000;

impl Survey<'_> {
    pub(super) fn add_remedies(&self, item: &mut Item, obstacle: Option<Obstacle>) {
        let first = self.wording.names.argument(&item.machines[0]);
        if item.kind == TroubleKind::Unsent {
            item.advice = Some(format!("`swell notifications` on {first} says why"));
        } else if item.kind == TroubleKind::Backup {
            item.advice = Some(
                "check [backup] in one machine's agent.toml; `swell reload` there tries again".to_owned(),
            );
        } else if matches!(item.kind, TroubleKind::Host | TroubleKind::Certificate) {
            // No restart or rollback of the application mends a name, and the front's reason says what does.
            item.advice = Some("`swell doctor` shows each name, and what to change".to_owned());
        } else if item.kind == TroubleKind::Unenforced {
            item.advice = Some("the agents put it in force as soon as they can".to_owned());
        } else if item.kind == TroubleKind::Rejected {
            let advice = "if they are wanted, add the application or its address to `from` in [ports], and deploy; \
                 a port without `from` has [\"environment\"]";
            item.advice = Some(advice.to_owned());
        } else if item.kind == TroubleKind::Upgrade {
            let advice = "it returns to service once it is healthy; `swell fleet upgrade --machine MACHINE` installs a fix";
            item.advice = Some(advice.to_owned());
        } else if item.kind == TroubleKind::Failover {
            item.advice =
                Some("the line `standby` in `swell status --all` shows which machines are ready".to_owned());
        } else if item.kind == TroubleKind::SetAside {
            item.advice = Some("it stays until you remove it".to_owned());
        } else if item.kind == TroubleKind::Uncopied {
            let advice = "fix that, and check with `swell snapshot copies`; if the data may be lost, write copies \
                = 0 in [state]";
            item.advice = Some(advice.to_owned());
        } else if item.kind == TroubleKind::Worse {
            self.add_watch_remedies(item, &first);
        } else if let Some(component) = self.compared_component(item) {
            item.remedies = vec![Operation::new(Verb::Logs).of(component).on(&first)];
            item.advice = Some("wait until it is known whether the release is the cause".to_owned());
        } else if let Some(component) = &item.component {
            item.remedies = self.component_remedies(item, component);
            if let Some(used) = update_of_used(item).map(|update| update.component.clone())
                && obstacle != Some(Obstacle::DataHeld)
            {
                return point_to_used(item, &used);
            }
            if obstacle.is_none() && self.fails_everywhere(item, component) {
                point_to_shared_cause(item);
            }
            fit_to_obstacle(item, obstacle);
        } else {
            self.add_disk_remedies(item, &first);
        }
    }

    /// Returns the component if all the machines have gone back under watch, and have no verdict yet.
    fn compared_component(&self, item: &Item) -> Option<&ComponentName> {
        let release = self.watched(item.component.as_ref(), &item.machines[0])?;
        let is_compared = item.machines.iter().all(|node| watch::is_comparing(release, node));
        (item.kind == TroubleKind::Behind && is_compared).then_some(&release.component)
    }

    fn add_watch_remedies(&self, item: &mut Item, machine: &str) {
        let Some(release) = self.watched(item.component.as_ref(), &item.machines[0]) else { return };
        let component = &release.component;
        item.rollout = Some(release.rollout);
        if watch::has_release_before(&self.agent.node, release) {
            item.remedies.push(Operation::new(Verb::Rollback).of(component).within(&item.environment));
        }
        item.remedies.push(Operation::new(Verb::Logs).of(component).on(machine));
        let advice = if release.migrates {
            "deploy a fix, since the version before may not suit the migrated data"
        } else {
            "deploy a fix"
        };
        item.advice = Some(advice.to_owned());
    }

    /// Returns the component's installations in the item's environment.
    fn peers(&self, item: &Item, component: &ComponentName) -> Vec<&Installation<'_>> {
        self.installations
            .iter()
            .filter(|peer| peer.component == component && self.environment(&peer.node()) == item.environment)
            .collect()
    }

    fn fails_everywhere(&self, item: &Item, component: &ComponentName) -> bool {
        let peers = self.peers(item, component).len();
        item.kind == TroubleKind::Unhealthy && peers > 1 && item.machines.len() >= peers
    }

    fn component_remedies(&self, item: &Item, component: &ComponentName) -> Vec<Operation> {
        let peers = self.peers(item, component);
        let operation = |verb| self.on_troubled_machines(verb, item, peers.len()).of(component);
        match item.kind {
            // The machine that reports a run need not be the one that had it.
            TroubleKind::Task => {
                return vec![Operation::new(Verb::Logs).of(component).on("all").within(&item.environment)];
            }
            TroubleKind::Stopped => return vec![operation(Verb::Start)],
            TroubleKind::Behind => return vec![operation(Verb::Start), operation(Verb::Logs)],
            _ => {}
        }

        let runs = peers.iter().all(|peer| peer.report.is_none_or(components::has_process));
        let mut remedies = Vec::new();
        if runs {
            remedies.extend([operation(Verb::Restart), operation(Verb::Logs)]);
            // If most machines run the same version well, it is hardly the cause.
            if item.machines.len() * 2 <= peers.len() {
                return remedies;
            }
        }

        let Some(update) = running_update(item) else { return remedies };
        let rollback = Operation::new(Verb::Rollback).of(&update.component).within(&item.environment);
        let is_suspect =
            item.since_unix_ms.is_some_and(|since| since.saturating_sub(update.unix_ms) < SUSPECT_FOR_MS);
        if is_suspect {
            remedies.insert(0, rollback);
        } else if runs && item.kind == TroubleKind::Unhealthy {
            // Healing stays on the fleet's version, so going back is the last thing that an operator can try.
            remedies.push(rollback);
        }
        remedies
    }

    /// Names the item's machines one by one, or as `all` if they are all the `peers` that have the component there.
    fn on_troubled_machines(&self, verb: Verb, item: &Item, peers: usize) -> Operation {
        let is_everywhere = item.machines.len() > 2 && item.machines.len() >= peers;
        let can_name_environment = !self.has_environments || !item.environment.is_empty();
        if is_everywhere && can_name_environment {
            return Operation::new(verb).on("all").within(&item.environment);
        }

        let nodes = item.machines.iter().take(MACHINES_MENDED);
        let names: Vec<String> = nodes.map(|node| self.wording.names.argument(node)).collect();
        Operation::new(verb).on(&names.join(","))
    }

    fn add_disk_remedies(&self, item: &mut Item, machine: &str) {
        let report = self.agent.health.report_of(&item.machines[0]);
        let Some(owner) = report.and_then(owner_of_largest_folder) else {
            item.remedies = vec![Operation::new(Verb::Clean).on(machine)];
            item.advice = Some("remove other files on that machine, or give it a larger disk".to_owned());
            return;
        };

        let name = &owner.component;
        for task in owner.traits.tasks.iter().take(TASKS_OFFERED) {
            item.offers.push(Operation::new(Verb::Task).of(name).on(machine).with(task));
        }
        let commands: Vec<_> = item.offers.iter().map(|task| format!("`{}`", task.command_line())).collect();
        let advice = if commands.is_empty() {
            format!(
                "that directory belongs to {name}: make room in it on that machine, or give it a larger disk"
            )
        } else {
            format!(
                "that directory belongs to {name}; if one of its tasks makes room, run it: {}",
                truncated_list(&commands, 3)
            )
        };
        item.advice = Some(advice);
    }
}

/// Returns the update of a component that it uses, if the trouble began with that.
fn update_of_used(item: &Item) -> Option<&Change> {
    let since = item.since_unix_ms?;
    let update = running_update(item).filter(|update| item.uses.contains(&update.component))?;
    (since.saturating_sub(update.unix_ms) < JUST_AFTER_MS).then_some(update)
}

/// However few machines have that update so far, no restart of the caller mends it.
fn point_to_used(item: &mut Item, used: &ComponentName) {
    item.offers.extend(item.remedies.extract_if(.., |remedy| remedy.verb == Verb::Restart));
    item.remedies.retain(|remedy| remedy.verb != Verb::Rollback);
    item.remedies.insert(0, Operation::new(Verb::Rollback).of(used).within(&item.environment));
    item.advice =
        Some(format!("it began with the update of {used}, which it uses; deploy a version that suits that"));
}

/// Machines rarely hang all at once, so a restart is only offered. A suspect update stays the first thing to try.
fn point_to_shared_cause(item: &mut Item) {
    if item.remedies.first().is_some_and(|remedy| remedy.verb == Verb::Restart) {
        item.offers.push(item.remedies.remove(0));
        item.advice = Some(
            "it fails on every machine, so check what they share, such as a database or its password"
                .to_owned(),
        );
    }
}

/// Puts advice in the place of the remedies that would only meet the obstacle again.
fn fit_to_obstacle(item: &mut Item, obstacle: Option<Obstacle>) {
    let advice = match obstacle {
        // The agent itself keeps it stopped, as after a takeover that went back.
        Some(Obstacle::CannotRun) if item.kind == TroubleKind::Stopped => {
            item.remedies.clear();
            "fix that, and deploy it again; the agent does not start it until then"
        }
        Some(Obstacle::CannotRun) => {
            item.offers.extend(item.remedies.extract_if(.., |remedy| remedy.verb == Verb::Restart));
            "remove the cause there, or deploy a fix; the agent keeps starting it"
        }
        Some(Obstacle::CannotInstall) => {
            item.remedies.clear();
            "give the machine what it lacks (`swell reload` there reads agent.toml again), or deploy a version \
             that it can take; it tries again by itself"
        }
        Some(Obstacle::DataHeld) => {
            item.remedies.clear();
            "decide on its data if the reason says so; no restart, rollback or deployment will start it"
        }
        Some(Obstacle::AgentTooOld) => {
            item.remedies.clear();
            "upgrade the agent there, and it catches up; `swell doctor` gives the command"
        }
        Some(Obstacle::Other) => {
            item.offers.extend(item.remedies.extract_if(.., |remedy| remedy.verb == Verb::Restart));
            "check what it depends on, such as a database; restarting it has not helped so far"
        }
        None => return,
    };
    item.advice = Some(advice.to_owned());
}

/// Returns the update that came before the trouble, if it still runs. After a rollback or a fix it does not, and
/// another rollback would go further back.
fn running_update(item: &Item) -> Option<&Change> {
    let update = item.change.as_ref().filter(|change| change.is_update);
    let Some(later) = item.later_change.as_ref().filter(|later| later.is_switch) else { return update };
    // The same update has reached a further machine.
    if update.is_some_and(|update| update.component == later.component && update.what == later.what) {
        return update;
    }

    let since = item.since_unix_ms?;
    let has_cause = update.is_some_and(|update| since.saturating_sub(update.unix_ms) < JUST_AFTER_MS);
    let was_under_way = later.unix_ms.saturating_sub(since) < SWITCH_TAKES_MS;
    let is_cause = later.is_update && item.uses.contains(&later.component) && was_under_way && !has_cause;
    is_cause.then_some(later)
}

fn owner_of_largest_folder(report: &MachineReport) -> Option<&ComponentReport> {
    let mut folders = report.resources.disks.iter().filter_map(|disk| disk.largest.as_ref());
    folders.find_map(|folder| report.component(folder.component.as_ref()?))
}
