//! Takes steps in order, and has the one rule for a failure.
//!
//! **Only a stop is undone, and only while it is certain that nothing has been handed over.** Every other step keeps
//! what it replaces, or can be repeated.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_api::calls::tar::Imported;
use groundswell_api::components::ActionOutcome;
use groundswell_protocol::node::Status;
use groundswell_protocol::placement::status::GroupStatus;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;

use super::source::Source;
use super::step::{HandOver, Step};
use super::stream::Stream;
use crate::agent_trust::AgentTrust;
use crate::backups::SavedCopies;
use crate::copies::RecoveryKey;
use crate::courier::Courier;
use crate::fleet::editor::Editor;
use crate::members::Machine;
use crate::replicas::directive::DirectiveRequest;
use crate::replicas::wait_while;
use crate::saving::Saved;

/// What steps work with. An operation sets the parts that its plans need.
pub struct Executor<'a> {
    pub courier: Courier<'a>,
    pub trust: AgentTrust,
    pub recovery: Option<&'a RecoveryKey>,
    pub backup: Option<&'a SavedCopies>,
    /// The member list, and the keys that sign it.
    pub editor: Option<(&'a mut Editor, &'a [AnySigner])>,
    pub upload: Option<(&'a Stream, &'a mut Source)>,
    /// The groups that were told to stop, with their machine. Owners come first.
    pub(super) stopped: Vec<(Machine, GroupStatus)>,
    pub(super) stopped_at: Option<Instant>,
    pub(super) record: Record,
}

/// What has come of the steps.
#[derive(Default)]
pub struct Record {
    /// When each component's state was saved, if it was saved or transferred.
    pub saved_unix_ms: BTreeMap<ComponentName, u64>,
    /// The ids of the snapshots that machines have made of what was brought to them, in order.
    pub brought: Vec<u64>,
    pub restored: Option<ActionOutcome>,
    /// The place from which a restore point was taken.
    pub taken_from: Option<String>,
    pub imported: Option<Imported>,
    /// The agent's status once all had started.
    pub status: Option<Status>,
    /// The time from the order to stop until all had started.
    pub down_for: Option<Duration>,
    pub saved: Saved,
}

impl<'a> Executor<'a> {
    pub fn new(courier: Courier<'a>) -> Self {
        Self {
            courier,
            trust: AgentTrust::default(),
            recovery: None,
            backup: None,
            editor: None,
            upload: None,
            stopped: Vec::new(),
            stopped_at: None,
            record: Record::default(),
        }
    }

    pub fn run(mut self, steps: &[Step]) -> Result<Record, Problem> {
        for (index, step) in steps.iter().enumerate() {
            if let Err(mut error) = self.take(step) {
                error.todo += &self.undo(steps, index);
                return Err(error);
            }
        }
        Ok(self.record)
    }

    fn take(&mut self, step: &Step) -> Result<(), Problem> {
        match step {
            Step::AwaitTrials { machine, components } => self.await_trials(machine, components),
            Step::CheckLastGap(site) => self.check_last_gap(site),
            Step::UnpackAhead(site) => self.unpack_ahead(site),
            Step::Stop { machine, groups } => self.stop(machine, groups),
            Step::Save(site) => self.save(site),
            Step::Transfer { to, cargo } => self.transfer(to, cargo),
            Step::Bring { to, point } => self.bring(to, point),
            Step::Upload => {
                let (stream, source) = self.upload.as_mut().expect("BUG: an import has its files");
                stream.upload(source, self.courier)
            }
            Step::PutInPlace { site, data } => self.put_in_place(site, data),
            Step::HandOver(hand_over) => self.hand_over(hand_over),
            Step::ChangeMembers { coming, leaving } => {
                let (editor, keys) = self.editor.as_mut().expect("BUG: a recovery has the member list");
                editor.change(coming, leaving, keys)
            }
            Step::AwaitStart { machine, named, groups } => self.await_start(machine, named, groups),
            Step::AwaitSaved { site, start } => {
                let Courier { context, daemon, .. } = self.courier;
                self.record.saved.wait_for(
                    &site.component,
                    &site.machine,
                    *start,
                    daemon,
                    &*context.observer,
                );
                Ok(())
            }
        }
    }

    fn hand_over(&self, HandOver { group, machines, reason, .. }: &HandOver) -> Result<(), Problem> {
        let Courier { context, daemon, what, .. } = self.courier;
        let demand = Demand::Move {
            group: group.id,
            component: group.component.clone(),
            order: group.order,
            machines: machines.clone(),
        };
        DirectiveRequest { demand, is_lifted: false, reason }.submit(daemon, &self.trust, what, context)?;
        Ok(())
    }

    fn await_start(
        &mut self,
        machine: &Machine,
        named: &GroupStatus,
        groups: &[GroupStatus],
    ) -> Result<(), Problem> {
        let Courier { context, daemon, .. } = self.courier;
        let is_pending = |group: &GroupStatus| {
            let mut replicas = group.replicas.iter().filter(|replica| replica.node == machine.node);
            let is_ready = replicas.any(|replica| replica.is_ready() && !replica.is_leaving);
            !is_ready && groups.iter().any(|awaited| awaited.id == group.id)
        };
        let what = format!("{} is not ready on {machine}", named.component);
        let status = wait_while(daemon, &named.audience, "starting it", &what, context, is_pending)?;
        self.record.status = Some(status);
        self.record.down_for = self.stopped_at.map(|stopped_at| stopped_at.elapsed());
        Ok(())
    }

    /// Follows the failure of the step at `failed`. Returns the words that end the error's hint.
    fn undo(&self, steps: &[Step], failed: usize) -> String {
        let is_hand_over_due = hand_overs(&steps[failed..]).next().is_some();
        if !is_hand_over_due {
            return String::new();
        }
        let status = self.courier.daemon.status();
        if !status.is_ok_and(|status| can_go_back(steps, &status.node.placement.groups)) {
            return "; the move is unfinished: repeat this command".to_owned();
        }
        self.start_again()
    }
}

fn hand_overs(steps: &[Step]) -> impl Iterator<Item = &HandOver> {
    steps.iter().filter_map(|step| match step {
        Step::HandOver(hand_over) => Some(&**hand_over),
        _ => None,
    })
}

/// Whether all is still on the old machine. Otherwise a service there would write to files that are no longer the
/// current ones.
fn can_go_back(steps: &[Step], placed: &[GroupStatus]) -> bool {
    hand_overs(steps).all(|HandOver { group, has_data_left, .. }| {
        !has_data_left && placed.iter().any(|now| now.id == group.id && now.fixed == group.fixed)
    })
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::sample::bound_group;
    use groundswell_release::sample::node;

    use super::*;

    #[test]
    fn a_stop_is_undone_only_while_all_is_known_to_be_on_the_old_machine() {
        let before = [bound_group("db", &[node(1)]), bound_group("jobs", &[node(1)])];
        let steps = |has_data_left| {
            before.clone().map(|group| {
                Step::HandOver(Box::new(HandOver {
                    group,
                    machines: vec![node(2)],
                    reason: "",
                    has_data_left,
                }))
            })
        };
        assert!(can_go_back(&steps(false), &before));
        assert!(!can_go_back(&steps(true), &before));
        assert!(!can_go_back(&steps(false), &[bound_group("db", &[node(2)]), before[1].clone()]));
        assert!(!can_go_back(&steps(false), &before[..1]));
    }
}
