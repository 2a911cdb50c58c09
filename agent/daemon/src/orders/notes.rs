//! The words with which orders stand in the history.

use groundswell_api::calls::permit::{ExplainedPermit, Order};
use groundswell_api::calls::tar::TarStep;
use groundswell_api::components::Action;
use groundswell_api::takeover::Decision;
use groundswell_history::audit::{Entry, Kind};
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::holders::describe_key;
use groundswell_release::signed::{Signed, Signers};

use crate::standing::Standing;

/// Who has asked for what, and of which component.
pub(super) struct Note {
    pub(super) component: Option<ComponentName>,
    pub(super) what: String,
}

/// Describes an order, unless it changes nothing. `reason` may be empty.
pub(super) fn describe(order: &Order, who: &str, reason: &str) -> Option<Note> {
    let (component, wish) = match order {
        Order::Act { component, action } => (Some(component), describe_action(action)),
        Order::Task { component, name } => (Some(component), format!("the task {}", to_note(name))),
        Order::Tar { order } => match order.step {
            TarStep::Export { .. } => (Some(&order.component), "an export of its state".to_owned()),
            TarStep::Import { .. } => (Some(&order.component), "an import of its state".to_owned()),
            TarStep::Upload => return None,
        },
        Order::TakeOver { project, decision: Decision::Leave } => {
            (None, format!("{} to start without the data of Compose", to_note(&project.name)))
        }
        Order::TakeOver { project, .. } => {
            (None, format!("the takeover of {} from Compose", to_note(&project.name)))
        }
        Order::Restore { component, .. } | Order::Replay { component, .. } => {
            (Some(component), "a restore of its state".to_owned())
        }
        Order::Vacate { component } => (Some(component), "its replica to move".to_owned()),
        Order::Clean { request } if !request.dry_run => {
            (request.component.as_ref(), "the removal of old versions".to_owned())
        }
        _ => return None,
    };
    let reason = if reason.is_empty() { String::new() } else { format!(": \"{}\"", to_note(reason)) };
    Some(Note { component: component.cloned(), what: format!("{who} asked for {wish}{reason}") })
}

fn describe_action(action: &Action) -> String {
    match action {
        Action::Start => "a start".to_owned(),
        Action::StartAsIs => "a start on its data as it is".to_owned(),
        Action::Stop => "a stop".to_owned(),
        Action::Restart => "a restart".to_owned(),
        Action::Scale { instances } => format!("{instances} instances"),
        Action::ScaleAuto => "scaling by its load".to_owned(),
        Action::Snapshot => "a snapshot".to_owned(),
        Action::Restore { snapshot, .. } => format!("the state of snapshot {snapshot}"),
    }
}

/// Makes the entry for a permit on its way to another machine, if operators have signed it and it changes something.
pub(super) fn forwarded(permit: &Signed, bundle: &FleetBundle) -> Option<Entry> {
    let (ExplainedPermit { permit, reason }, signers) = ExplainedPermit::open(permit)?;
    let policy = bundle.newest_policy();
    if !Standing::of(&signers, bundle, permit.node, permit.order.component()).are_operators(policy) {
        return None;
    }
    let note = describe(&permit.order, &name_signers(&signers, policy), &reason)?;
    let what = format!("Passed on to {}: {}.", permit.node.short(), note.what);
    Some(Entry { component: note.component, ..Entry::new(Kind::Service, what) })
}

pub(super) fn name_signers(signers: &Signers, policy: &Policy) -> String {
    let describe = |key| describe_key(policy, key);
    let operators = signers.keys().iter().filter(|key| policy.lists(RoleName::Operator, key));
    let keys: Vec<String> = operators.map(describe).collect();
    if keys.is_empty() {
        let others: Vec<String> = signers.keys().iter().map(describe).collect();
        return format!("key {}", others.join(" and "));
    }
    format!("operator {}", keys.join(" and "))
}
