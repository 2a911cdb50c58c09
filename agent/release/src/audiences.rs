//! Which machines a release is for, and which of a component's releases is for a machine.

use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::{Ending, SlotRecord};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::census::{Census, Enrolment, Member};
use groundswell_protocol::trust::left_out::LeftOut;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::placement::Placement;
use groundswell_protocol::version::AgentVersion;

/// The first agent that understands the audience.
pub fn min_agent(audience: &Select) -> AgentVersion {
    if audience.labels.is_empty() { AgentVersion::FIRST } else { AgentVersion::DEPLOY }
}

/// How many members its rollout has. `census` is the one that it pins.
pub fn members_of_release(census: &Census, manifest: &Manifest) -> u32 {
    manifest.members(census).count().try_into().unwrap_or(u32::MAX)
}

/// How many members a release would target.
pub fn members_of(
    census: &Census,
    select: &Select,
    left_out: &LeftOut,
    placement: Option<&Placement>,
) -> u32 {
    let takes_part = |(index, member): &(usize, &Member)| {
        select.includes(census, member)
            && !left_out.contains(*index)
            && placement.is_none_or(|placement| placement.members.contains(*index))
    };
    census.members.iter().enumerate().filter(takes_part).count().try_into().unwrap_or(u32::MAX)
}

/// `ring staging`, `zones a, b and class arm`, or `all machines`.
pub fn describe(audience: &Select) -> String {
    let lists = [
        (["zone", "zones"], &audience.zones),
        (["ring", "rings"], &audience.rings),
        (["class", "classes"], &audience.classes),
    ];
    let named = lists.into_iter().filter(|(_, labels)| !labels.is_empty());
    let parts: Vec<String> = named
        .map(|(names, labels)| format!("{} {}", names[usize::from(labels.len() > 1)], labels.join(", ")))
        .chain(audience.labels.iter().map(|(key, values)| format!("label {key}={}", values.join(" or "))))
        .collect();
    if parts.is_empty() { "all machines".to_owned() } else { parts.join(" and ") }
}

/// ` (for ring staging)`, or nothing for all machines.
pub fn suffix(audience: &Select) -> String {
    if audience.is_everybody() { String::new() } else { format!(" (for {})", describe(audience)) }
}

/// ` --ring staging`: the options that name it.
pub fn options(audience: &Select) -> String {
    let lists = [("zone", &audience.zones), ("ring", &audience.rings), ("class", &audience.classes)];
    let each = lists.into_iter().flat_map(|(name, labels)| labels.iter().map(move |label| (name, label)));
    let own = audience
        .labels
        .iter()
        .flat_map(|(key, values)| values.iter().map(move |value| format!(" --label {key}={value}")));
    each.map(|(name, label)| [" --", name, " ", label].concat()).chain(own).collect()
}

/// The members in an audience.
pub fn members<'a>(status: &'a Status, audience: &'a Select) -> impl Iterator<Item = &'a Enrolment> {
    status.members.iter().map(|member| &member.enrolment).filter(|member| audience.selects(member))
}

/// Of the releases that `counts`, those that are the newest for some member of the audience. The newest comes first.
pub fn newest_for_members<'a>(
    status: &'a Status,
    component: &ComponentName,
    audience: &Select,
    counts: impl Fn(&RolloutStatus) -> bool,
) -> Vec<&'a RolloutStatus> {
    let mut all: Vec<_> =
        status.rollouts.iter().filter(|one| one.component == *component && counts(one)).collect();
    all.sort_by_key(|one| std::cmp::Reverse(one.order));
    let mut left: Vec<&Enrolment> = members(status, audience).collect();
    all.retain(|one| {
        let before = left.len();
        left.retain(|member| !one.select.selects(member));
        left.len() < before
    });
    all
}

/// The releases that the members of the audience run, or are on their way to.
pub fn present<'a>(
    status: &'a Status,
    component: &ComponentName,
    audience: &Select,
) -> Vec<&'a RolloutStatus> {
    newest_for_members(status, component, audience, |one| matches!(one.ending, None | Some(Ending::Done)))
}

/// The releases that the members of the audience get when they are new.
pub fn done<'a>(status: &'a Status, component: &ComponentName, audience: &Select) -> Vec<&'a RolloutStatus> {
    newest_for_members(status, component, audience, |one| one.ending == Some(Ending::Done))
}

/// The versions that the agent's own machine keeps from before it got other labels, since no higher one is for it.
pub fn kept_from_other_labels(status: &Status) -> Vec<(&ComponentName, &SlotRecord)> {
    let Some(me) = status.members.iter().find(|member| member.enrolment.node == status.node) else {
        return Vec::new();
    };
    let active =
        status.components.iter().filter_map(|one| Some((&one.component, one.installed.active.as_ref()?)));
    let is_kept = |(component, slot): &(&ComponentName, &SlotRecord)| {
        let all = status.rollouts.iter().filter(|one| one.component == **component);
        let (own, others): (Vec<_>, Vec<_>) = all.partition(|one| one.select.selects(&me.enrolment));
        let is_current = |one: &&RolloutStatus| {
            one.rollout == slot.rollout
                || one.order > slot.order && matches!(one.ending, None | Some(Ending::Done))
        };
        !own.iter().any(is_current) && others.iter().any(|one| one.order >= slot.order)
    };
    active.filter(is_kept).collect()
}

/// Whether `later` is a higher release of the same component for some of the same machines.
pub fn follows(later: &RolloutStatus, rollout: &RolloutStatus) -> bool {
    later.component == rollout.component
        && later.order > rollout.order
        && later.select.overlaps(&rollout.select)
}

/// Which of a component's rollouts its name may stand for: each audience's newest, and only those under way if there
/// are any. Never empty, unless `all` is.
pub fn meant_by_component<'a>(all: &[&'a RolloutStatus]) -> Vec<&'a RolloutStatus> {
    // Of two with the same order and audience, which have stopped each other, either will do.
    let is_hidden = |one: &RolloutStatus| {
        all.iter().any(|later| {
            (later.order, later.rollout) > (one.order, one.rollout) && later.select.covers(&one.select)
        })
    };
    let mut newest: Vec<&RolloutStatus> = all.iter().copied().filter(|one| !is_hidden(one)).collect();
    if newest.iter().any(|one| one.ending.is_none()) {
        newest.retain(|one| one.ending.is_none());
    }
    newest
}

/// What commands should call the rollout: its component, if that can mean no other, or else its id.
pub fn name_for_commands(status: &Status, rollout: &RolloutStatus) -> String {
    let all: Vec<_> = status.rollouts.iter().filter(|one| one.component == rollout.component).collect();
    match meant_by_component(&all).iter().all(|meant| meant.rollout == rollout.rollout) {
        true => rollout.component.to_string(),
        false => rollout.rollout.0.short(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    #[test]
    fn each_member_has_the_newest_release_that_is_for_it() {
        let ring = |name: &str| Select { rings: vec![name.to_owned()], ..Select::default() };
        let release =
            |sequence, select, ending| RolloutStatus { select, ending, ..sample::rollout("web", sequence) };
        let mut status = sample::status(vec![
            release(1, Select::default(), Some(Ending::Done)),
            release(2, ring("staging"), Some(Ending::Done)),
            release(3, ring("staging"), None),
            release(4, Select::default(), Some(Ending::Stopped)),
            release(5, ring("empty"), Some(Ending::Done)),
        ]);
        status.members[0].enrolment.ring = "staging".to_owned();
        let web = status.rollouts[0].component.clone();
        let sequences =
            |all: Vec<&RolloutStatus>| all.iter().map(|one| one.order.sequence).collect::<Vec<_>>();
        assert_eq!(sequences(present(&status, &web, &Select::default())), [3, 1]);
        assert_eq!(sequences(done(&status, &web, &Select::default())), [2, 1]);
        assert_eq!(sequences(done(&status, &web, &ring("staging"))), [2]);
        assert_eq!(name_for_commands(&status, &status.rollouts[2]), status.rollouts[2].rollout.0.short());
        status.rollouts.truncate(3);
        assert_eq!(name_for_commands(&status, &status.rollouts[2]), "web");
        status.rollouts[0].ending = None;
        assert_eq!(sequences(meant_by_component(&status.rollouts.iter().collect::<Vec<_>>())), [1, 3]);
        assert_eq!(
            describe(&Select { classes: vec!["a".into(), "b".into()], ..ring("r") }),
            "ring r and classes a, b"
        );
    }
}
