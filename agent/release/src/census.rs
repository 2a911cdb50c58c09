//! Enrols and retires nodes by signing a new census and inventory into the bundle.
//!
//! The census lists the fleet's members with their zones, rings and classes. The inventory adds their names and own
//! labels.

use std::collections::BTreeMap;
use std::sync::Arc;

use groundswell_protocol::bounds::{CENSUS_MAX, LABELS_MAX, MEMBERS_MAX};
use groundswell_protocol::committee::OWN_VOTERS_SINCE;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::{Census, Enrolment};
use groundswell_protocol::trust::names::is_label;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::version::AgentVersion;

use crate::bundle::FleetBundle;
use crate::inventory::{self, UnseenInventories};
use crate::keys::{self, Signer};
use crate::problem::Problem;
use crate::restores::version_after_restore;
use crate::signers::choose_signers;

/// Node counts by which two censuses differ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CensusChange {
    pub added: usize,
    /// Nodes whose labels changed.
    pub changed: usize,
    pub removed: usize,
}

impl CensusChange {
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Compares two censuses. A new name does not count as a change.
    pub fn between(before: Option<&Census>, after: &Census) -> Self {
        let by_node = |census: &Census| -> BTreeMap<NodeId, Enrolment> {
            let without_name = |mut enrolment: Enrolment| {
                enrolment.description.name = None;
                (enrolment.node, enrolment)
            };
            census.enrolments().into_iter().map(without_name).collect()
        };
        let before = before.map(by_node).unwrap_or_default();
        let after = by_node(after);
        let mut change = Self::default();
        for (node, enrolment) in &after {
            match before.get(node) {
                None => change.added += 1,
                Some(old) if old != enrolment => change.changed += 1,
                Some(_) => {}
            }
        }
        change.removed = before.keys().filter(|node| !after.contains_key(node)).count();
        change
    }
}

/// Whether a bundle can be taken to hold the fleet's newest documents.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BundleSource {
    Current,
    /// Lost machines may have later ones, so new versions skip ahead: see [`crate::restores`].
    Backup,
}

/// Adds `nodes` to the present members, as [`set_members`] does. Those that are enrolled already get the new labels.
pub fn enrol<S: Signer>(
    bundle: &mut FleetBundle,
    nodes: &[Enrolment],
    needs: AgentVersion,
    signers: &[S],
) -> Result<CensusChange, Problem> {
    let mut members = bundle.census().map(|census| census.enrolments()).unwrap_or_default();
    members.extend_from_slice(nodes);
    set_members(bundle, &members, needs, false, signers)
}

/// Makes `members` the whole fleet, after which links to others are refused. Signs nothing if nothing changes.
///
/// `needs` is the new census's minimum agent version. `may_be_behind` says that the bundle comes from a backup, and no
/// member is left to ask for a newer one.
///
/// Fails, leaving the bundle unchanged, if a label is invalid or `signers` has too few enrol keys.
pub fn set_members<S: Signer>(
    bundle: &mut FleetBundle,
    members: &[Enrolment],
    needs: AgentVersion,
    may_be_behind: bool,
    signers: &[S],
) -> Result<CensusChange, Problem> {
    for label in members.iter().flat_map(|node| [&node.zone, &node.ring, &node.class]) {
        if !is_label(label) {
            return Err(Problem::usage(
                format!("cannot use the label {label:?}"),
                "a label is 1 to 64 bytes without spaces and control characters",
                "choose another label, such as `rack-7`",
            ));
        }
    }
    let source = if may_be_behind { BundleSource::Backup } else { BundleSource::Current };
    replace_members(bundle, members, needs, source, signers)
}

/// Returns the minimum agent version that the next census keeps. A new fleet's environments have their own voters.
pub fn present_min_agent(bundle: &FleetBundle) -> AgentVersion {
    bundle.census().map_or(OWN_VOTERS_SINCE, |census| census.needs_agent)
}

/// Signs the census again if the newest policy no longer accepts its signers. Returns whether it did.
pub fn renew<S: Signer>(bundle: &mut FleetBundle, signers: &[S]) -> Result<bool, Problem> {
    let Some(census) = bundle.census().cloned() else { return Ok(false) };
    if has_valid_signers(bundle) {
        return Ok(false);
    }
    replace_members(bundle, &census.enrolments(), census.needs_agent, BundleSource::Current, signers)?;
    Ok(true)
}

fn has_valid_signers(bundle: &FleetBundle) -> bool {
    let role = bundle.newest_policy().role(RoleName::Enrol);
    bundle.census_fact().is_some_and(|fact| fact.role_signed(role))
}

/// Makes `nodes` the fleet's members, in both the census and the inventory.
fn replace_members<S: Signer>(
    bundle: &mut FleetBundle,
    nodes: &[Enrolment],
    needs_agent: AgentVersion,
    source: BundleSource,
    signers: &[S],
) -> Result<CensusChange, Problem> {
    let before = bundle.census().cloned();
    let unseen = UnseenInventories {
        may_be_later: source == BundleSource::Backup,
        may_be_forged: before.is_some() && !has_valid_signers(bundle),
    };
    let inventory = inventory::sign_next(bundle, nodes, unseen, signers)?;
    replace_census(bundle, nodes, needs_agent, source, signers)?;
    if let Some(fact) = inventory {
        bundle.add(fact).expect("BUG: the bundle's own enrol role has signed it");
    }
    Ok(bundle.census().map(|after| CensusChange::between(before.as_deref(), after)).unwrap_or_default())
}

/// Signs a census of `nodes` into the bundle, unless the present one says the same and its signers still count.
fn replace_census<S: Signer>(
    bundle: &mut FleetBundle,
    nodes: &[Enrolment],
    needs_agent: AgentVersion,
    source: BundleSource,
    signers: &[S],
) -> Result<(), Problem> {
    let what = "cannot sign the new member list";
    let policy = bundle.newest_policy().clone();
    let (version, previous) = match (bundle.census(), bundle.census_fact()) {
        (Some(census), Some(fact)) => match next_version(census, policy.version, what)? {
            FIRST_VERSION => (FIRST_VERSION, Digest([0; 32])),
            next if source == BundleSource::Backup => (version_after_restore(next), fact.id),
            next => (next, fact.id),
        },
        _ => (FIRST_VERSION, Digest([0; 32])),
    };
    let census = Census { needs_agent, ..Census::new(version, policy.version, previous, nodes) };

    let is_same = bundle.census().is_some_and(|before| {
        (before.needs_agent, &before.members) == (needs_agent, &census.members)
            && [&before.zones, &before.rings, &before.classes]
                == [&census.zones, &census.rings, &census.classes]
    });
    if is_same && has_valid_signers(bundle) {
        return Ok(());
    }
    if !census.is_valid() {
        return Err(Problem::refused(
            what,
            format!(
                "a member list has 1 to {MEMBERS_MAX} nodes and at most {LABELS_MAX} different zones, environments \
                 and classes"
            ),
            "use fewer labels, or create a second fleet",
        ));
    }

    let chosen = choose_signers(&policy, RoleName::Enrol, signers, what)?;
    let fact = keys::sign_statement(bundle.fleet(), Statement::Census(Arc::new(census)), &chosen)?;
    if fact.signed.body.len() > CENSUS_MAX {
        return Err(Problem::refused(
            what,
            format!(
                "it would need {} bytes, more than the {CENSUS_MAX} of a member list",
                fact.signed.body.len()
            ),
            "use fewer and shorter labels, or create a second fleet",
        ));
    }
    bundle.add(fact).map_err(|why| Problem::refused(what, why, "get the newest fleet bundle and try again"))
}

const FIRST_VERSION: u32 = 1;

/// No fleet gets this far in normal use. A higher version is an attempt to exhaust the version numbers.
const PLAUSIBLE_VERSION_MAX: u32 = u32::MAX / 2;

/// Returns the version of the census after `before`. A census under a newer policy always counts as newer, so exhausted
/// version numbers can restart there.
fn next_version(before: &Census, policy: u32, what: &str) -> Result<u32, Problem> {
    match before.version.checked_add(1) {
        Some(next) if next <= PLAUSIBLE_VERSION_MAX => Ok(next),
        _ if policy > before.policy => Ok(FIRST_VERSION),
        Some(next) => Ok(next),
        None => Err(Problem::refused(
            what,
            format!(
                "member list {} has the highest possible version: somebody else must have signed it",
                before.version
            ),
            "replace the enrol key with `swell fleet rotate --new enrol --remove enrol=KEY`, then enrol again",
        )),
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::Fact;
    use groundswell_protocol::identity::KeyPair;

    use super::*;
    use crate::problem::ProblemKind;
    use crate::testing::{Keys, enrolment, next_policy, small_fleet};

    #[test]
    fn enrolling_keeps_the_labels_of_the_others() {
        let (keys, mut bundle) = small_fleet();
        let before = bundle.census().expect("census").enrolments();
        let mut moved = enrolment(2);
        moved.zone = "b".to_owned();
        let signers = [keys.enrol];
        let change = enrol(&mut bundle, &[enrolment(9), moved.clone()], AgentVersion::FIRST, &signers)
            .expect("enrolled");
        assert_eq!(change, CensusChange { added: 1, changed: 1, removed: 0 });
        let census = bundle.census().expect("census");
        assert_eq!((census.version, census.members.len()), (2, 4));
        for node in census.enrolments() {
            let old = before.iter().find(|old| old.node == node.node);
            assert!(node == moved || node == enrolment(9) || Some(&node) == old);
        }
        let again = enrol(&mut bundle, &[moved], AgentVersion::FIRST, &signers).expect("no change");
        assert!(again.is_empty());
        assert_eq!(bundle.census().expect("census").version, 2, "nothing was signed");
    }

    #[test]
    fn the_first_enrolment_makes_the_first_census() {
        let (keys, bundle) = small_fleet();
        let policies = bundle.facts().into_iter().take(1).collect();
        let mut bundle = FleetBundle::from_facts(policies).expect("policy alone");
        enrol(&mut bundle, &[enrolment(1)], AgentVersion::FIRST, &[keys.enrol]).expect("enrolled");
        assert_eq!(bundle.census().expect("census").version, 1);
    }

    #[test]
    fn members_that_are_left_out_are_retired_but_never_all() {
        let (keys, mut bundle) = small_fleet();
        let signers = [keys.enrol];
        let nobody = set_members(&mut bundle, &[], AgentVersion::FIRST, false, &signers).expect_err("all");
        assert_eq!(nobody.kind, ProblemKind::Refused);
        let staying = [enrolment(2), enrolment(3)];
        let change =
            set_members(&mut bundle, &staying, AgentVersion::FIRST, false, &signers).expect("retired");
        assert_eq!(change, CensusChange { removed: 1, ..CensusChange::default() });
        assert!(bundle.census().expect("census").member(&enrolment(1).node).is_none());
    }

    #[test]
    fn wrong_key_error_names_the_role_of_the_key() {
        let (keys, mut bundle) = small_fleet();
        let wrong = keys.operator.public().short();
        let problem = enrol(&mut bundle, &[enrolment(9)], AgentVersion::FIRST, &[keys.operator])
            .expect_err("wrong role");
        assert!(problem.why.contains(&wrong) && problem.why.contains("operator"), "{problem}");
        assert_eq!(bundle.census().expect("census").version, 1, "unchanged");
    }

    /// TUF's recovery from a fast-forward attack: versions restart under the new keys.
    #[test]
    fn rotation_recovers_from_exhausted_census_versions() {
        let (keys, mut bundle) = small_fleet();
        let thief = KeyPair::from_seed(&[77; 32]).public();
        let stolen = Census::new(u32::MAX, 1, Digest([7; 32]), &[Enrolment { node: thief, ..enrolment(1) }]);
        let stolen = Fact::sign(bundle.fleet(), Statement::Census(Arc::new(stolen)), &[&keys.enrol]);
        bundle.add(stolen).expect("the key counts still");
        let nodes: Vec<_> = (1..=3).map(enrolment).collect();
        let signers = [keys.enrol.clone()];
        let problem =
            enrol(&mut bundle, &nodes, AgentVersion::FIRST, &signers).expect_err("no version is left");
        assert!(problem.todo.contains("rotate --new enrol"), "{problem}");
        let new = Keys { enrol: KeyPair::from_seed(&[78; 32]), ..keys.clone() };
        bundle.add(next_policy(&bundle, &new, &[&keys.root])).expect("policy 2");
        enrol(&mut bundle, &nodes, AgentVersion::FIRST, std::slice::from_ref(&new.enrol)).expect("enrolled");
        set_members(&mut bundle, &nodes, AgentVersion::FIRST, false, &[new.enrol]).expect("retired");
        let census = bundle.census().expect("census");
        assert_eq!((census.policy, census.version, census.members.len()), (2, 2, 3));
        // It outranks any that the thief signs.
        let inventory = bundle.encode_inventory().expect("an empty one under policy 2");
        let read = FleetBundle::decode(&bundle.encode()).and_then(|read| read.with_inventory(&inventory));
        assert_eq!(read.expect("decodes").census(), Some(census));
    }
}
