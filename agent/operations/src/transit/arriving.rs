//! The steps on the machine that gets state: bringing copies and restore points there, and putting them in place.

use std::time::Duration;

use groundswell_api::calls::permit::{Order, RestorePoint};
use groundswell_api::calls::request;
use groundswell_api::components::{Action, ActionOutcome, Replay};
use groundswell_explain::health::last_lines;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Hook;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_state::copies::member::Member;
use groundswell_state::copies::store::{TransferError, transfer};
use groundswell_state::copies::{CopyError, StateCopy};
use groundswell_state::restore_points::Kept;
use groundswell_units::formatting::bytes;

use super::places::{Keeping, RestoreFrom, may_be_damage};
use super::{Cargo, Data, Executor, Site};
use crate::backups::copy_error;
use crate::copies::FoundCopy;
use crate::courier::{Courier, poll};
use crate::last_lines::{LineReader, ready_keys};
use crate::members::Machine;

/// A standby that is ready lacks only the latest changes.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(120);

impl Executor<'_> {
    pub(super) fn unpack_ahead(&self, Site { component, machine }: &Site) -> Result<(), Problem> {
        let label = format!("unpacking the state of {component} on {machine}");
        match self.courier.give(machine, Order::UnpackStandbyCopy { component: component.clone() }, &label) {
            // An agent of 0.5.0 cannot read the order, and unpacks all after the stop.
            Err(error) if error.kind == ProblemKind::Refused => Ok(()),
            unpacked => unpacked,
        }
    }

    pub(super) fn transfer(&mut self, to: &Site, cargo: &Cargo) -> Result<(), Problem> {
        let found = match cargo {
            Cargo::Standby => return self.update_standby(to),
            Cargo::Inherited { found, takes_upload, instead } => {
                let inherited = self.inherit(to, found, *takes_upload);
                return inherited.map_err(|error| with_earlier_copy(error, instead.as_deref()));
            }
            Cargo::Saved { from, holders } => &self.await_copy(&Site::new(&to.component, from), holders)?,
            Cargo::Copy(found) => &**found,
        };
        let order = self.order_to_fetch(&found.copy, &found.holders, &to.machine)?;
        let id =
            self.courier.give(&to.machine, order, &format!("transferring the state of {}", to.component))?;
        self.record.brought.push(id);
        self.record.saved_unix_ms.insert(to.component.clone(), found.copy.head.unix_ms);
        Ok(())
    }

    /// Waits until the standby has fetched the snapshot that was just saved, and has it restored there.
    fn update_standby(&self, Site { component, machine }: &Site) -> Result<(), Problem> {
        let Courier { context, daemon, .. } = self.courier;
        let unix_ms = self.record.saved_unix_ms[component];
        let sending =
            context.observer.spinner(&format!("sending the last changes of {component} to {machine}"));
        let arrived = poll(STANDBY_TIMEOUT, || {
            let all = daemon
                .ask(machine.node, &request::Snapshots { component: component.clone() })
                .map_err(drop)?;
            all.into_iter().find(|snapshot| snapshot.is_standby_copy && snapshot.unix_ms == unix_ms).ok_or(())
        });
        drop(sending);

        let order = Order::UseStandbyCopy { component: component.clone(), unix_ms };
        let label = format!("restoring the state of {component} on {machine}");
        if arrived.is_err() || !self.courier.give::<bool>(machine, order, &label)? {
            let why = format!("the last snapshot of {component} has not reached {machine}");
            return Err(self.courier.refusal(&why, "see why in `swell status`"));
        }
        Ok(())
    }

    /// The machine tries each member that has the copy, and the backup comes last.
    fn inherit(&self, to: &Site, found: &FoundCopy, takes_upload: bool) -> Result<(), Problem> {
        let Site { component, machine } = to;
        let what = format!("cannot bring the state of {component} to {machine}");
        let courier = Courier { what: &what, ..self.courier };
        let failed = |error| with_way_to_go_on(error, component);

        let label = format!("bringing {} of {component} to {machine}", bytes(found.copy.head.bytes));
        let linking = courier.context.observer.spinner(&label);
        if linking.is_none() {
            courier.context.observer.say(&label);
        }
        courier.await_link(machine).map_err(failed)?;
        drop(linking);

        let fetch = |holders: &[NodeId]| {
            let order = self.order_to_fetch(&found.copy, holders, machine)?;
            courier.give::<u64>(machine, order, &label).map(drop).map_err(failed)
        };
        let is_in_backup = self.backup.is_some_and(|backup| backup.list().contains(&found.copy));
        if !takes_upload || !is_in_backup {
            return fetch(&found.holders);
        }
        if !found.holders.is_empty() {
            match fetch(&found.holders) {
                // The members' copies may be damaged.
                Err(error) if error.kind == ProblemKind::Local => {}
                outcome => return outcome,
            }
        }
        self.upload_copy(&found.copy, machine, |error| match error {
            CopyError::Member(error) => failed(error.to_problem(&what)),
            error => copy_error(&what, error),
        })?;
        fetch(&[])
    }

    /// Sends the machine a copy from the backup.
    fn upload_copy(
        &self,
        copy: &StateCopy,
        machine: &Machine,
        failed: impl FnOnce(CopyError) -> Problem,
    ) -> Result<(), Problem> {
        let source = self.backup.expect("BUG: the copy was found in the backup").source(copy)?;
        let target = Member { line: self.courier.daemon, node: machine.node };
        let meter = self.courier.context.observer.meter();
        let mut sent = 0;
        let moved = transfer(copy, &*source, &target, &mut |bytes| {
            sent += bytes as u64;
            meter.set_bytes("sending", sent, None);
        });
        moved.map_err(|(TransferError::Source(error) | TransferError::Target(error))| failed(error))
    }

    pub(super) fn bring(&mut self, to: &Site, point: &RestoreFrom) -> Result<(), Problem> {
        let fetch = |place: &Keeping| {
            let order =
                Order::FetchPoint { component: to.component.clone(), point: self.make_available(place, to)? };
            self.courier.give::<u64>(&to.machine, order, "reading a restore point")
        };
        let (_, id) = point.try_each(&to.component, may_be_damage, self.courier.context, fetch)?;
        self.record.brought.push(id);
        Ok(())
    }

    pub(super) fn put_in_place(&mut self, site: &Site, data: &Data) -> Result<(), Problem> {
        let Courier { context, daemon, .. } = self.courier;
        let component = &site.component;
        let outcome = match data {
            Data::Snapshot(id) => {
                let _spinner = context.observer.spinner("restoring");
                let action = Action::Restore { snapshot: *id, replay: None };
                daemon.request(async |client| client.act(component, &action).await)?
            }
            Data::Point(point) => {
                let restore = |place: &Keeping| {
                    let point = self.make_available(place, site)?;
                    self.order_restore(site, Order::Restore { component: component.clone(), point })
                };
                let (place, outcome) = point.try_each(component, may_be_damage, context, restore)?;
                self.record.taken_from = Some(place.description.clone());
                outcome
            }
            Data::Replay { unix_ms, way_out } => self.replay(site, *unix_ms, way_out)?,
            Data::Upload(rules) => {
                let (stream, _) = self.upload.as_ref().expect("BUG: an import has its files");
                self.record.imported = Some(stream.import(*rules, self.courier).map_err(may_still_complete)?);
                return Ok(());
            }
        };
        self.record.restored = Some(outcome);
        Ok(())
    }

    fn replay(&self, site: &Site, unix_ms: u64, way_out: &str) -> Result<ActionOutcome, Problem> {
        let replay = Replay { unix_ms, log_from: self.record.brought.get(1).copied() };
        let order =
            Order::Replay { component: site.component.clone(), snapshot: self.record.brought[0], replay };
        self.order_restore(site, order).map_err(|mut error| {
            if may_be_damage(&error) {
                way_out.clone_into(&mut error.todo);
                self.add_output_of_replay(site, &mut error);
            }
            error
        })
    }

    /// Only the `replay` hook knows why it has refused, and what would work.
    fn add_output_of_replay(&self, site: &Site, error: &mut Problem) {
        let Courier { context, daemon, .. } = self.courier;
        let hook = Hook::Replay.name();
        if !error.why.contains(&format!("`{hook}` of version")) {
            return;
        }
        let source = last_lines::Source {
            component: site.component.clone(),
            node: site.machine.node,
            writer: last_lines::Writer::FailedTask(hook.to_owned()),
        };
        let keys = ready_keys(context, context.given_passphrases().unwrap_or_default());
        let local = daemon.status().ok().map(|status| status.node.node);
        let found = daemon
            .run(async |client| LineReader { client: client.clone(), keys, local }.read(vec![source]).await);
        let Some(lines) = found.into_values().next() else { return };
        let why = error.why.trim_end_matches("; see its logs.");
        error.why = format!("{why}:\n    {}", lines.join("\n    "));
    }

    fn order_restore(&self, site: &Site, order: Order) -> Result<ActionOutcome, Problem> {
        self.courier.give(&site.machine, order, "restoring").map_err(may_still_complete)
    }

    /// Puts what is kept in one place within the machine's reach.
    fn make_available(&self, place: &Keeping, to: &Site) -> Result<RestorePoint, Problem> {
        let machine = &to.machine;
        match &place.kept {
            Kept::Snapshot { machine: keeper, id } if *keeper == machine.node => {
                Ok(RestorePoint::Snapshot { id: *id })
            }
            Kept::Snapshot { id, .. } => {
                let keeper = place.keeper(self.courier.what)?;
                self.copy_point(&self.offer(&to.component, keeper, *id)?, &[keeper.node], machine)
            }
            Kept::Members(found) => self.copy_point(&found.copy, &found.holders, machine),
            Kept::Backup(copy) => {
                let point = self.copy_point(copy, &[], machine)?;
                let order = Order::ExpectCopy { head: copy.signed.clone() };
                self.courier.give::<()>(machine, order, "preparing the upload")?;
                self.upload_copy(copy, machine, |error| copy_error(self.courier.what, error))?;
                Ok(point)
            }
        }
    }

    /// Has a machine serve one of its snapshots as a copy.
    fn offer(
        &self,
        component: &ComponentName,
        keeper: &Machine,
        snapshot: u64,
    ) -> Result<StateCopy, Problem> {
        let order = Order::OfferCopy { component: component.clone(), snapshot };
        let copy = StateCopy::open(self.courier.give(
            keeper,
            order,
            &format!("reading the snapshot on {keeper}"),
        )?);
        copy.filter(|copy| copy.head.owner == keeper.node).ok_or_else(|| {
            let why = format!("the copy is not signed by {keeper}");
            Problem::bad_input(self.courier.what, why, "repeat this through another agent")
        })
    }

    fn copy_point(
        &self,
        copy: &StateCopy,
        holders: &[NodeId],
        machine: &Machine,
    ) -> Result<RestorePoint, Problem> {
        let secret = self.secret_for(copy, machine)?;
        Ok(RestorePoint::Copy { head: copy.signed.clone(), holders: holders.to_vec(), secret })
    }

    fn order_to_fetch(
        &self,
        copy: &StateCopy,
        holders: &[NodeId],
        machine: &Machine,
    ) -> Result<Order, Problem> {
        let secret = self.secret_for(copy, machine)?;
        Ok(Order::FetchCopy { head: copy.signed.clone(), holders: holders.to_vec(), secret })
    }

    fn secret_for(&self, copy: &StateCopy, machine: &Machine) -> Result<Vec<u8>, Problem> {
        let recovery = self.recovery.expect("BUG: whatever takes copies has the recovery key");
        recovery.secret_for(&copy.head, &machine.node, self.courier.context)
    }
}

fn may_still_complete(error: Problem) -> Problem {
    if error.kind != ProblemKind::Unreachable {
        return error;
    }
    let todo = "the machine may still complete it: look at the service before you repeat this";
    Problem { todo: todo.to_owned(), ..error }
}

/// Gives the failed call to a successor its hint.
fn with_way_to_go_on(error: Problem, component: &ComponentName) -> Problem {
    let first = if error.kind == ProblemKind::NotFound {
        format!("run `swell join --component {component}` there")
    } else {
        "remove the cause".to_owned()
    };
    Problem {
        todo: format!("{first}, then this command again; until then that machine starts nothing"),
        ..error
    }
}

fn with_earlier_copy(mut error: Problem, command: Option<&str>) -> Problem {
    if let Some(command) = command
        && matches!(error.kind, ProblemKind::Local | ProblemKind::BadInput)
    {
        error.todo += &format!(". If this copy is damaged, take the one before it: `{command}`");
    }
    error
}
