//! Creates a fleet's first policy, and rotates it.
//!
//! A policy says which keys hold each role, and how many of them must sign. To rotate it is to sign its next version.

mod named_keys;

use std::sync::Arc;

use groundswell_protocol::bounds::ROLE_KEYS_MAX;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::Statement;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::time::UnixSeconds;
use groundswell_protocol::trust::lane::Emergency;
use groundswell_protocol::trust::limits::ReleaseLimits;
use groundswell_protocol::trust::names::is_label;
use groundswell_protocol::trust::policy::{EndedRollout, Policy, Role, RoleName, Roles};
use groundswell_protocol::version::AgentVersion;

use crate::bundle::FleetBundle;
use crate::holders::Holder;
use crate::keys::{self, Signer};
use crate::limits::check_approvers;
use crate::problem::Problem;
use crate::roles::KeyRole;

/// The requested keys and threshold of one role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolePlan<R = RoleName> {
    pub role: R,
    pub keys: Vec<PublicKey>,
    /// How many must sign.
    pub threshold: u8,
}

/// What a rotation changes.
#[derive(Clone, Debug, Default)]
pub struct Rotation {
    pub add: Vec<(KeyRole, PublicKey)>,
    pub remove: Vec<(KeyRole, PublicKey)>,
    pub thresholds: Vec<(KeyRole, u8)>,
    /// Recovers from a sequence number that was inflated with a stolen release key.
    pub raise_epoch: bool,
    /// Minimum agent version. The previous policy's value applies if it is higher.
    pub needs_agent: AgentVersion,
    /// How rollouts ended: see [`Policy::ended`].
    pub ended: Option<Vec<EndedRollout>>,
    /// `None` keeps the current release limits; `Some(None)` removes them. The emergency role keeps its keys.
    pub limits: Option<Option<ReleaseLimits>>,
    /// Whose keys it names or limits. All others keep their names and limits.
    pub holder: Option<Holder>,
}

/// Makes the planned role. Fails if its number of keys or its threshold is out of range.
fn checked_role<R: Into<KeyRole> + Copy>(plan: &RolePlan<R>) -> Result<Role, Problem> {
    let name = plan.role.into().as_str();
    let role = Role::new(plan.keys.clone(), plan.threshold);
    let keys = role.keys.len();
    let why = if keys == 0 {
        format!("the {name} role would have no key")
    } else if keys > ROLE_KEYS_MAX {
        format!("the {name} role would have {keys} keys; the limit is {ROLE_KEYS_MAX}")
    } else if role.threshold == 0 || usize::from(role.threshold) > keys {
        format!("{} of the {name} role's {keys} keys would have to sign", role.threshold)
    } else {
        return Ok(role);
    };
    Err(Problem::usage(
        "cannot make the policy",
        why,
        "choose a threshold from 1 to the number of keys, and add keys where they are missing",
    ))
}

/// Makes the four roles that every policy has.
fn required_roles<R: Into<KeyRole> + Copy>(plans: &[RolePlan<R>]) -> Result<Roles, Problem> {
    let planned = |name: RoleName| {
        let plan = plans.iter().find(|plan| plan.role.into() == name).expect("BUG: a role without a plan");
        checked_role(plan)
    };
    Ok(Roles {
        root: planned(RoleName::Root)?,
        release: planned(RoleName::Release)?,
        operator: planned(RoleName::Operator)?,
        enrol: planned(RoleName::Enrol)?,
    })
}

/// Returns `limits` with the planned emergency role, or without one if none is planned. Empty limits become `None`.
fn with_emergency<R: Into<KeyRole> + Copy>(
    limits: Option<ReleaseLimits>,
    plans: &[RolePlan<R>],
) -> Result<Option<ReleaseLimits>, Problem> {
    let mut limits = limits.unwrap_or_default();
    let planned =
        plans.iter().find(|plan| plan.role.into() == KeyRole::Emergency).map(checked_role).transpose()?;
    let settings = limits.emergency.take().unwrap_or_default();
    limits.emergency = planned.map(|Role { keys, threshold }| Emergency { keys, threshold, ..settings });
    Ok((limits != ReleaseLimits::default()).then_some(limits))
}

/// Signs a new fleet's first policy and returns its bundle.
///
/// Fails if the name, a role or a threshold is invalid, or `signers` has too few root keys.
pub fn create_fleet<S: Signer, R: Into<KeyRole> + Copy>(
    name: &str,
    plans: &[RolePlan<R>],
    expires: UnixSeconds,
    signers: &[&S],
) -> Result<FleetBundle, Problem> {
    if !is_label(name) {
        return Err(Problem::usage(
            format!("cannot name the fleet {name:?}"),
            "a name is 1 to 64 bytes without spaces and control characters",
            "choose another name, such as `shop-production`",
        ));
    }
    let limits = with_emergency(None, plans)?;
    let policy = Policy {
        version: 1,
        epoch: 0,
        name: name.to_owned(),
        roles: required_roles(plans)?,
        previous: Digest([0; 32]),
        expires,
        needs_agent: AgentVersion::FIRST,
        ended: None,
        named_keys: Vec::new(),
        limits,
    };
    check_approvers(&policy, "cannot create the fleet")?;
    let fleet = policy.founds();
    let fact = keys::sign_statement(fleet, Statement::Policy(Arc::new(policy)), signers)?;
    FleetBundle::from_first_policy(fact).map_err(|why| {
        Problem::refused(
            "cannot create the fleet",
            why,
            "make at least as many root keys here as root's threshold",
        )
    })
}

/// Applies the rotation's changes of keys and thresholds to the roles of `before`.
fn rotated_roles(before: &Policy, rotation: &Rotation) -> Result<Vec<RolePlan<KeyRole>>, Problem> {
    let refuse = |why: String| {
        Problem::usage(
            "cannot rotate the policy",
            why,
            "see the roles and their keys with `swell fleet show`",
        )
    };
    let present = |role: KeyRole| {
        let Role { keys, threshold } = role.in_policy(before).unwrap_or_else(|| Role::new(Vec::new(), 1));
        RolePlan { role, keys, threshold }
    };
    let mut plans: Vec<_> = KeyRole::all().map(present).collect();
    for plan in &mut plans {
        let name = plan.role.as_str();
        let added = of_role(&rotation.add, plan.role);
        let removed = of_role(&rotation.remove, plan.role);
        for key in removed {
            let index = plan.keys.iter().position(|own| *own == key);
            let index = index.ok_or_else(|| refuse(format!("the {name} role has no key {}", key.short())))?;
            plan.keys.remove(index);
        }
        for key in added {
            if plan.keys.contains(&key) {
                return Err(refuse(format!("the {name} role has the key {} already", key.short())));
            }
            plan.keys.push(key);
        }
        if let Some(threshold) = of_role(&rotation.thresholds, plan.role).last() {
            plan.threshold = *threshold;
        }
    }

    // The emergency role ends with its last key.
    if plans.pop_if(|plan| plan.role == KeyRole::Emergency && plan.keys.is_empty()).is_some() {
        let has_settings = rotation.limits.iter().flatten().any(|limits| limits.emergency.is_some());
        if has_settings || !of_role(&rotation.thresholds, KeyRole::Emergency).is_empty() {
            let why = "there are settings for the emergency role, and it would have no key";
            return Err(Problem::usage("cannot rotate the policy", why, "make one with --new emergency"));
        }
    }
    Ok(plans)
}

fn of_role<T: Copy>(list: &[(KeyRole, T)], role: KeyRole) -> Vec<T> {
    list.iter().filter(|(listed_role, _)| *listed_role == role).map(|(_, item)| *item).collect()
}

/// Adds the next policy to `bundle`, signed by the old and new root keys among `signers`.
///
/// Fails, leaving the bundle unchanged, if a role is invalid or either root threshold is not met.
pub fn rotate<S: Signer>(
    bundle: &mut FleetBundle,
    rotation: &Rotation,
    expires: UnixSeconds,
    signers: &[&S],
) -> Result<(), Problem> {
    let before = bundle.newest_policy().clone();
    let (Some(version), Some(epoch)) =
        (before.version.checked_add(1), before.epoch.checked_add(u32::from(rotation.raise_epoch)))
    else {
        return Err(Problem::refused(
            "cannot rotate the policy",
            "the policy's version or epoch cannot rise any further",
            "create a new fleet",
        ));
    };

    let mut plans = rotated_roles(&before, rotation)?;
    let named_keys = named_keys::next_named_keys(&before, rotation, &mut plans)?;
    let mut policy = Policy {
        version,
        epoch,
        name: before.name.clone(),
        roles: required_roles(&plans)?,
        previous: bundle.newest_policy_id(),
        expires,
        needs_agent: rotation.needs_agent.max(before.needs_agent),
        ended: rotation.ended.clone(),
        named_keys,
        limits: with_emergency(rotation.limits.clone().unwrap_or_else(|| before.limits.clone()), &plans)?,
    };
    named_keys::complete(&mut policy, &before)?;
    check_approvers(&policy, "cannot rotate the policy")?;

    let is_root_key = |policy: &Policy, key: &S| policy.role(RoleName::Root).keys.contains(&key.public());
    let signers: Vec<&S> = signers
        .iter()
        .copied()
        .filter(|key| is_root_key(&before, key) || is_root_key(&policy, key))
        .collect();
    let fact = keys::sign_statement(bundle.fleet(), Statement::Policy(Arc::new(policy)), &signers)?;
    bundle.add(fact).map_err(|why| {
        Problem::refused(
            "cannot rotate the policy",
            why,
            "name root keys of the policy before and after with --key, as many as their thresholds",
        )
    })
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::identity::KeyPair;

    use super::*;
    use crate::problem::ProblemKind;
    use crate::testing::small_fleet;

    fn plan(role: RoleName, seeds: &[u8], threshold: u8) -> RolePlan {
        let keys = seeds.iter().map(|seed| KeyPair::from_seed(&[*seed; 32]).public()).collect();
        RolePlan { role, keys, threshold }
    }

    fn plans() -> Vec<RolePlan> {
        RoleName::ALL.into_iter().zip(1..).map(|(role, seed)| plan(role, &[seed], 1)).collect()
    }

    #[test]
    fn new_fleet_needs_root_signatures_and_valid_settings() {
        let root = KeyPair::from_seed(&[1; 32]);
        let bundle = create_fleet("shop", &plans(), 1, &[&root]).expect("founded");
        assert_eq!(bundle.newest_policy().name, "shop");
        let release = KeyPair::from_seed(&[2; 32]);
        assert_eq!(
            create_fleet("shop", &plans(), 1, &[&release]).expect_err("not root").kind,
            ProblemKind::Refused
        );
        assert_eq!(
            create_fleet("two words", &plans(), 1, &[&root]).expect_err("name").kind,
            ProblemKind::Usage
        );
        let mut impossible = plans();
        impossible[1].threshold = 2;
        let problem = create_fleet("shop", &impossible, 1, &[&root]).expect_err("2 of 1");
        assert!(problem.why.contains("2 of the release role's 1 keys"), "{problem}");
    }

    #[test]
    fn a_rotation_replaces_a_key_and_raises_the_version() {
        let (keys, mut bundle) = small_fleet();
        let new = KeyPair::from_seed(&[77; 32]);
        let rotation = Rotation {
            add: vec![(RoleName::Root.into(), new.public())],
            remove: vec![(RoleName::Root.into(), keys.root.public())],
            raise_epoch: true,
            ..Rotation::default()
        };
        let few = rotate(&mut bundle, &rotation, 5, &[&keys.root]).expect_err("the new key must sign too");
        assert_eq!(few.kind, ProblemKind::Refused);
        assert_eq!(bundle.newest_policy().version, 1, "unchanged");
        rotate(&mut bundle, &rotation, 5, &[&keys.root, &new, &keys.release]).expect("both signed");
        let policy = bundle.newest_policy();
        assert_eq!((policy.version, policy.epoch, policy.expires), (2, 1, 5));
        assert_eq!(policy.role(RoleName::Root).keys, [new.public()]);
    }

    #[test]
    fn the_emergency_role_keeps_its_keys_whatever_happens_to_the_limits() {
        let (keys, mut bundle) = small_fleet();
        let key = (KeyRole::Emergency, KeyPair::from_seed(&[77; 32]).public());
        let mut apply = |rotation: Rotation| {
            rotate(&mut bundle, &rotation, 5, &[&keys.root]).map(|()| bundle.newest_policy().limits.clone())
        };
        let settings = Emergency { trial_s: 9, ..Emergency::default() };
        let limits =
            Some(Some(ReleaseLimits { emergency: Some(settings.clone()), ..ReleaseLimits::default() }));
        let early = apply(Rotation { limits: limits.clone(), ..Rotation::default() }).expect_err("no key");
        assert!(early.todo.contains("--new emergency"), "{early}");
        let shared =
            apply(Rotation { add: vec![(KeyRole::Emergency, keys.release.public())], ..Rotation::default() });
        assert!(shared.expect_err("a release key").why.contains("count for both"));

        let mut emergency = |rotation| apply(rotation).expect("rotated").map(|limits| limits.emergency);
        let plain = Emergency { keys: vec![key.1], ..Emergency::default() };
        let slow = Some(Some(Emergency { keys: vec![key.1], ..settings }));
        assert_eq!(emergency(Rotation { add: vec![key], limits, ..Rotation::default() }), slow);
        assert_eq!(emergency(Rotation::default()), slow);
        assert_eq!(emergency(Rotation { limits: Some(None), ..Rotation::default() }), Some(Some(plain)));
        assert_eq!(emergency(Rotation { remove: vec![key], ..Rotation::default() }), None);
    }

    #[test]
    fn a_rotation_that_names_unknown_keys_is_refused() {
        let (keys, mut bundle) = small_fleet();
        let stranger = KeyPair::from_seed(&[77; 32]).public();
        for rotation in [
            Rotation { remove: vec![(RoleName::Release.into(), stranger)], ..Rotation::default() },
            Rotation { add: vec![(RoleName::Release.into(), keys.release.public())], ..Rotation::default() },
            Rotation { thresholds: vec![(RoleName::Release.into(), 2)], ..Rotation::default() },
            Rotation {
                remove: vec![(RoleName::Release.into(), keys.release.public())],
                ..Rotation::default()
            },
        ] {
            let problem = rotate(&mut bundle, &rotation, 5, &[&keys.root]).expect_err("refused");
            assert_eq!(problem.kind, ProblemKind::Usage, "{problem}");
        }
    }
}
