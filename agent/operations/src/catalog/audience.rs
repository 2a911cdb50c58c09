//! What those who build and publish a release must know about the other releases of its component: which share its
//! sequence, and which its machines run.

use std::collections::BTreeSet;

use groundswell_protocol::bounds::AUDIENCES_MAX;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::audiences::{self, describe};
use groundswell_release::problem::Problem;
use groundswell_units::formatting::count;

use super::{is_under_way_or_done, known_releases, rollouts_of, tracked_rollout};

/// Finds another release with the same sequence that may be for the same machines. The two would stop each other.
pub(crate) fn twin(node: &Status, id: RolloutId, manifest: &Manifest) -> Option<RolloutId> {
    known_releases(node, &manifest.component)
        .filter(|(order, other)| *order == manifest.order && *other != id)
        .map(|(_, other)| other)
        .find(|other| may_share_machines(node, *other, manifest))
}

/// Whether the fleet has this release already, or one that has come since it was numbered and is for some of the same
/// machines.
pub(crate) fn is_overtaken(node: &Status, id: RolloutId, manifest: &Manifest) -> bool {
    if twin(node, id, manifest).is_some() {
        return true;
    }
    known_releases(node, &manifest.component).any(|(order, other)| {
        other == id || (order > manifest.order && may_share_machines(node, other, manifest))
    })
}

/// Whether a twin or a later release for some of the same machines has come since the fleet had only those of `before`.
/// A release that the fleet has itself is past that question.
pub(crate) fn is_overtaken_since(
    node: &Status,
    before: &BTreeSet<RolloutId>,
    id: RolloutId,
    manifest: &Manifest,
) -> bool {
    let releases: Vec<_> = known_releases(node, &manifest.component).collect();
    if releases.iter().any(|(_, other)| *other == id) {
        return false;
    }
    let mut arrived = releases.into_iter().filter(|(_, other)| !before.contains(other));
    arrived.any(|(order, other)| order >= manifest.order && may_share_machines(node, other, manifest))
}

fn may_share_machines(node: &Status, other: RolloutId, manifest: &Manifest) -> bool {
    match tracked_rollout(node, other) {
        Some(rollout) => rollout.select.overlaps(&manifest.select),
        // Only the agent knows the audience of a retired release. It refuses what it must.
        None => audiences::as_named(node, &manifest.select).is_everybody(),
    }
}

/// Refuses a release whose completion would make the fleet drop another that machines still need.
pub(crate) fn check_bound(node: &Status, manifest: &Manifest, what: &str) -> Result<(), Problem> {
    let live: Vec<_> =
        rollouts_of(node, &manifest.component).filter(|rollout| is_under_way_or_done(rollout)).collect();
    let mut still_needed = Vec::new();
    for rollout in &live {
        let later = live.iter().filter(|other| other.order > rollout.order).map(|other| &other.select);
        if !rollout.select.is_covered_by(later.chain([&manifest.select])) {
            still_needed.push(rollout);
        }
    }
    if still_needed.len() < AUDIENCES_MAX {
        return Ok(());
    }

    let oldest = still_needed[0];
    let why = format!(
        "the fleet keeps releases of {} for at most {AUDIENCES_MAX} sets of targets, and would drop {} for {}",
        manifest.component,
        oldest.version,
        describe(&oldest.select)
    );
    let todo =
        "release for several of them at once, by repeating --zone, --environment or --class; or add --force";
    Err(Problem::refused(what, why, todo))
}

/// Names what machines of the audience run, if the release has deltas and none starts from there.
pub(super) fn describe_missing_delta(
    node: &Status,
    manifest: &Manifest,
    manifest_of: impl Fn(RolloutId) -> Option<Manifest>,
) -> Option<String> {
    // With a single audience, the fleet finds chains of deltas by itself.
    let has_audiences =
        rollouts_of(node, &manifest.component).any(|rollout| rollout.select != manifest.select);
    if manifest.deltas.is_empty() || !has_audiences {
        return None;
    }

    let deltas = manifest.all_deltas();
    let is_base = |tree| tree == manifest.tree || deltas.iter().any(|delta| delta.from == tree);
    let mut without_delta = Vec::new();
    for running in audiences::done(node, &manifest.component, &manifest.select) {
        if manifest_of(running.rollout).is_some_and(|earlier| !earlier.trees().any(is_base)) {
            without_delta.push(format!("{} (for {})", running.version, describe(&running.select)));
        }
    }
    if without_delta.is_empty() {
        return None;
    }
    Some(format!(
        "it has no delta from {} that its machines run: {}. They fetch whole chunks, unless --from names that too",
        count(without_delta.len() as u64, "version"),
        without_delta.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::node::record::Ending;
    use groundswell_protocol::node::status::RolloutStatus;
    use groundswell_protocol::trust::manifest::Select;
    use groundswell_release::rollback::PastRelease;
    use groundswell_release::{sample, testing};

    use super::*;

    fn ring(name: &str) -> Select {
        Select { rings: vec![name.to_owned()], ..Select::default() }
    }

    fn done(sequence: u64, select: Select) -> RolloutStatus {
        RolloutStatus { select, ending: Some(Ending::Done), ..sample::rollout("web", sequence) }
    }

    fn manifest(sequence: u64, select: Select) -> Manifest {
        let (keys, fleet) = testing::small_fleet();
        let signed = testing::released(&fleet, "web", &keys.release).1;
        let manifest = Manifest::clone(&PastRelease::of(signed, &fleet).unwrap().manifest);
        Manifest { order: sample::rollout("web", sequence).order, select, ..manifest }
    }

    #[test]
    fn a_sequence_is_shared_only_by_separate_audiences() {
        let node = sample::status(vec![done(2, ring("staging"))]);
        let id = sample::rollout("other", 1).rollout;
        let production = manifest(2, ring("production"));
        assert_eq!(twin(&node, id, &production), None);
        assert!(twin(&node, id, &manifest(2, Select::default())).is_some());
        assert!(!is_overtaken(&node, id, &manifest(1, ring("production"))));
        assert!(is_overtaken(&node, id, &manifest(1, Select::default())));
    }

    #[test]
    fn only_a_rival_that_is_new_and_not_earlier_overtakes() {
        let node = sample::status(vec![done(2, ring("staging"))]);
        let rival = node.rollouts[0].rollout;
        let id = sample::rollout("other", 1).rollout;
        let since = |before: &[RolloutId], id, sequence, name| {
            is_overtaken_since(&node, &before.iter().copied().collect(), id, &manifest(sequence, ring(name)))
        };
        assert!(since(&[], id, 1, "staging") && since(&[], id, 2, "staging"));
        assert!(!since(&[], id, 3, "staging") && !since(&[], id, 2, "production"));
        assert!(!since(&[rival], id, 1, "staging") && !since(&[], rival, 2, "staging"));
    }

    #[test]
    fn one_audience_too_many_is_refused_and_a_known_one_is_not() {
        let all = (1..=AUDIENCES_MAX as u64).map(|number| done(number, ring(&format!("r{number}"))));
        let node = sample::status(all.collect());
        assert!(check_bound(&node, &manifest(100, ring("r7")), "").is_ok());
        assert!(check_bound(&node, &manifest(100, Select::default()), "").is_ok());
        assert!(
            check_bound(&node, &manifest(100, ring("new")), "")
                .unwrap_err()
                .why
                .contains("for environment r1")
        );
    }
}
