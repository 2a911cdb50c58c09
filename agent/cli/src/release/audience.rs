//! What those who build and publish a release must know about the other releases of its component: which share its
//! sequence, which its machines run, and what older agents make of that.

use std::time::{Duration, Instant};

use groundswell_protocol::bounds::AUDIENCES_MAX;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::audiences::{self, describe};
use groundswell_release::joining::admitted::Admitted;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::formatting::count;

use super::known_releases;
use crate::agents::{OutdatedAgents, describe_members};
use crate::daemon::Daemon;

/// Time for a release that somebody gave to another agent at the same moment to arrive here.
const WATCH: Duration = Duration::from_millis(1_500);
const WATCH_EVERY: Duration = Duration::from_millis(100);

fn has_older_agents(node: &Status) -> bool {
    !OutdatedAgents::of(node, AgentVersion::AUDIENCES).older.is_empty()
}

/// Another release with the same sequence that may be for the same machines. The two would stop each other.
pub(crate) fn twin(node: &Status, id: RolloutId, manifest: &Manifest) -> Option<RolloutId> {
    let is_apart = |other: RolloutId| {
        let kept = node.rollouts.iter().find(|one| one.rollout == other);
        // Of a retired one, only the agent knows the audience. It refuses what it must.
        let is_apart =
            kept.map_or(!manifest.select.is_everybody(), |one| !one.select.overlaps(&manifest.select));
        is_apart && !has_older_agents(node)
    };
    let same = known_releases(node, &manifest.component).filter(|(order, _)| *order == manifest.order);
    same.map(|(_, other)| other).find(|other| *other != id && !is_apart(*other))
}

/// A release that has come since this one was numbered, and is for some of the same machines.
pub(crate) fn is_overtaken(node: &Status, id: RolloutId, manifest: &Manifest) -> bool {
    let may_share = |other: RolloutId| {
        let kept = node.rollouts.iter().find(|one| one.rollout == other);
        kept.map_or(manifest.select.is_everybody(), |one| one.select.overlaps(&manifest.select))
    };
    twin(node, id, manifest).is_some()
        || known_releases(node, &manifest.component)
            .any(|(order, other)| other == id || order > manifest.order && may_share(other))
}

/// Fails if another agent has taken a release with the same sequence at the same moment.
pub(crate) fn watch_for_twin(daemon: &Daemon, releases: &[(RolloutId, &Manifest)]) -> Result<(), CliError> {
    let began = Instant::now();
    // It is published, whatever becomes of this agent.
    while let Ok(status) = daemon.status() {
        let node = &status.node;
        if let Some((_, lost)) = releases.iter().find(|(id, manifest)| twin(node, *id, manifest).is_some()) {
            return Err(CliError::new(
                Code::Refused,
                format!("{} {} will not be rolled out", lost.component, lost.version),
                format!(
                    "somebody else published {} at the same moment, so both releases stop",
                    lost.component
                ),
                "the fleet keeps what it had: agree on the change, then build and publish it again",
            ));
        }
        // Jurors that know both open neither.
        let is_open = |id: RolloutId| node.rollouts.iter().all(|one| one.rollout != id || one.open > 0);
        let is_alone = node.members.iter().all(|member| !member.linked);
        if is_alone || releases.iter().any(|(id, _)| is_open(*id)) || began.elapsed() >= WATCH {
            break;
        }
        std::thread::sleep(WATCH_EVERY);
    }
    Ok(())
}

/// Refuses a release whose completion would make the fleet drop another that machines still need.
pub(super) fn check_bound(node: &Status, manifest: &Manifest, what: &str) -> Result<(), CliError> {
    let of_component = || node.rollouts.iter().filter(|one| one.component == manifest.component);
    let live = || of_component().filter(|one| matches!(one.ending, None | Some(Ending::Done)));
    let stays: Vec<_> = live()
        .filter(|one| {
            let later = live().filter(|other| other.order > one.order).map(|other| &other.select);
            let later: Vec<_> = later.chain([&manifest.select]).collect();
            !one.select.is_covered_by(later.iter().copied())
        })
        .collect();
    let Some(oldest) = stays.first().filter(|_| stays.len() >= AUDIENCES_MAX) else { return Ok(()) };
    Err(CliError::new(
        Code::Refused,
        what,
        format!(
            "the fleet keeps releases of {} for at most {AUDIENCES_MAX} audiences, and would drop {} for {}",
            manifest.component,
            oldest.version,
            describe(&oldest.select)
        ),
        "release for several of them at once, by repeating --zone, --ring or --class; or add --force",
    ))
}

/// Older agents drop a release as soon as a higher one is done, whomever that is for.
pub(super) fn describe_older_agents(node: &Status, manifest: &Manifest, names: &Admitted) -> Option<String> {
    let older = OutdatedAgents::of(node, AgentVersion::AUDIENCES).older;
    let mut others = node.rollouts.iter().filter(|one| one.component == manifest.component);
    let other = others.rfind(|one| {
        matches!(one.ending, None | Some(Ending::Done))
            && (one.order > manifest.order || !manifest.select.covers(&one.select))
    })?;
    (!older.is_empty()).then(|| {
        format!(
            "agents before {} keep only the highest release of {}, whomever it is for, and {} is for {}: update {}",
            AgentVersion::AUDIENCES,
            manifest.component,
            other.version,
            describe(&other.select),
            describe_members(&older, names)
        )
    })
}

/// Names what machines of the audience run, if the release has deltas and none starts from there.
pub(super) fn describe_missing_delta(
    node: &Status,
    manifest: &Manifest,
    manifest_of: impl Fn(RolloutId) -> Option<Manifest>,
) -> Option<String> {
    // With a single audience, the fleet finds chains of deltas by itself.
    let has_audiences =
        node.rollouts.iter().any(|one| one.component == manifest.component && !one.select.is_everybody());
    if manifest.deltas.is_empty() || !has_audiences {
        return None;
    }
    let has_base = |tree| tree == manifest.tree || manifest.deltas.iter().any(|delta| delta.from == tree);
    let running = audiences::done(node, &manifest.component, &manifest.select);
    let without: Vec<String> = running
        .into_iter()
        .filter(|one| manifest_of(one.rollout).is_some_and(|base| !base.trees().any(has_base)))
        .map(|one| format!("{} (for {})", one.version, describe(&one.select)))
        .collect();
    (!without.is_empty()).then(|| {
        format!(
            "it has no delta from {} that its machines run: {}. They fetch whole chunks, unless --from names that too",
            count(without.len() as u64, "version"),
            without.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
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
    fn a_sequence_is_shared_only_by_separate_audiences_among_current_agents() {
        let mut node = sample::status(vec![done(2, ring("staging"))]);
        let id = sample::rollout("other", 1).rollout;
        let production = manifest(2, ring("production"));
        assert_eq!(twin(&node, id, &production), None);
        assert_eq!(describe_older_agents(&node, &production, &Admitted::default()), None);
        assert!(twin(&node, id, &manifest(2, Select::default())).is_some());
        assert!(!is_overtaken(&node, id, &manifest(1, ring("production"))));
        assert!(is_overtaken(&node, id, &manifest(1, Select::default())));
        node.members[1].agent = Some(AgentVersion::EXTENSIBLE);
        assert!(twin(&node, id, &production).is_some());
        assert!(
            describe_older_agents(&node, &production, &Admitted::default())
                .unwrap()
                .contains("is for ring staging")
        );
    }

    #[test]
    fn one_audience_too_many_is_refused_and_a_known_one_is_not() {
        let all = (1..=AUDIENCES_MAX as u64).map(|number| done(number, ring(&format!("r{number}"))));
        let node = sample::status(all.collect());
        assert!(check_bound(&node, &manifest(100, ring("r7")), "").is_ok());
        assert!(check_bound(&node, &manifest(100, Select::default()), "").is_ok());
        assert!(check_bound(&node, &manifest(100, ring("new")), "").unwrap_err().why.contains("for ring r1"));
    }
}
