//! Finds what new documents undo, such as everything that rests on signatures which no longer count. Whoever hands them
//! to an agent may not be who signed them, and a document that was signed without an agent knows nothing of the fleet.

mod standing;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use groundswell_application::homes::yields;
use groundswell_explain::Wording;
use groundswell_explain::describe::release_name;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{MemberStatus, RolloutStatus, Status};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::{Policy, Role, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::truncated_join;

pub(crate) use self::standing::StandingOrder;
use crate::moves::keeps_signatures;
use crate::risks::Risk;

/// How many things one message names.
pub(crate) const NAMED_MAX: usize = 32;

/// One thing that a policy undoes, and how to get it back afterwards.
#[derive(Clone)]
pub(crate) struct Loss {
    pub what: String,
    pub remedy: String,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, self.remedy)
    }
}

/// All that an agent would lose to the newest policy of a bundle.
#[derive(Clone, Default)]
pub(crate) struct Losses {
    policy: u32,
    /// The new operator keys can sign these again.
    standing_orders: Vec<Loss>,
    /// A policy that is signed while an agent answers records these.
    aborts: Vec<Loss>,
    /// It records these too.
    done_releases: Vec<Loss>,
    running_rollouts: Vec<Loss>,
}

impl Losses {
    pub(crate) fn find(status: &Status, bundle: &FleetBundle) -> Self {
        let newest = bundle.newest_policy();
        // Only a policy that lists the ended rollouts makes earlier signatures void.
        if newest.ended.is_none() || status.policy >= newest.version {
            return Self::default();
        }
        let Some(present) = bundle.policy(status.policy) else { return Self::default() };

        // What the present policy has lost already is no reason to refuse the next.
        let lost_before = done_but_void(status, present);
        let mut done = done_but_void(status, newest);
        done.retain(|rollout| lost_before.iter().all(|before| before.rollout != rollout.rollout));

        let wording = Wording::of(status);
        let standing_orders = StandingOrder::at_risk(status, bundle);
        Self {
            policy: newest.version,
            standing_orders: standing_orders.iter().map(|order| order.loss(&wording)).collect(),
            aborts: aborts(status, present, newest),
            done_releases: done.into_iter().map(lost_release).collect(),
            running_rollouts: running_rollouts(status, newest),
        }
    }

    /// Leaves out the standing orders, for a caller that sees to them.
    pub(crate) fn without_standing_orders(self) -> Self {
        Self { standing_orders: Vec::new(), ..self }
    }

    pub(crate) fn without_aborts(self) -> Self {
        Self { aborts: Vec::new(), ..self }
    }

    /// Leaves out what releasing again mends.
    pub(crate) fn without_releases(self) -> Self {
        Self { done_releases: Vec::new(), running_rollouts: Vec::new(), ..self }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Loss> {
        [&self.standing_orders, &self.aborts, &self.done_releases, &self.running_rollouts]
            .into_iter()
            .flatten()
    }

    /// Fails if there are any.
    pub(crate) fn check(&self) -> Result<(), Problem> {
        let losses: Vec<&str> = self.iter().map(|loss| loss.what.as_str()).collect();
        if losses.is_empty() {
            return Ok(());
        }

        let mut remedies = Vec::new();
        if !self.standing_orders.is_empty() {
            remedies.push("`swell fleet sync` with the new operator keys signs the orders again".to_owned());
        }
        if !self.aborts.is_empty() || !self.done_releases.is_empty() {
            let remedy = "`swell fleet rotate --root-keys DIR` with an agent records how the rollouts ended";
            remedies.push(remedy.to_owned());
        }
        let mut anyway = "swell fleet sync".to_owned();
        if !self.done_releases.is_empty() || !self.running_rollouts.is_empty() {
            anyway += " --force";
        }
        if !self.standing_orders.is_empty() || !self.aborts.is_empty() {
            anyway += &format!(" {}", Risk::LostOrders);
        }
        remedies.push(format!("`{anyway}` hands the policy over anyway, and says what to repeat"));
        let what = format!("policy {} was not handed to the agent", self.policy);
        let why = format!("with its keys, {}", truncated_join(&losses, "; ", NAMED_MAX));
        Err(Problem::refused(what, why, remedies.join("; ")))
    }
}

/// Returns the releases that new machines need, but refuse under `policy`.
pub(crate) fn refused_releases(status: &Status, policy: &Policy) -> Vec<Loss> {
    done_but_void(status, policy).into_iter().map(lost_release).collect()
}

/// Returns the agent's members that a newer member list in the bundle lacks.
pub(crate) fn leaving_members<'a>(status: &'a Status, bundle: &FleetBundle) -> Vec<&'a MemberStatus> {
    let Some(census) = bundle.census().filter(|census| census.version > status.census) else {
        return Vec::new();
    };
    status.members.iter().filter(|member| census.member(&member.enrolment.node).is_none()).collect()
}

/// Returns the components whose state is bound to this machine.
pub(crate) fn bound_to(status: &Status, node: &NodeId) -> BTreeSet<ComponentName> {
    let mut components = BTreeSet::new();
    for group in &status.placement.groups {
        if group.fixed.as_ref().is_some_and(|homes| homes.contains(node)) && !yields(group, node, status) {
            components.insert(group.component.clone());
        }
    }
    components
}

/// Fails if the bundle has a retirement that was signed without an agent, of a machine to which state is bound.
pub(crate) fn check_homes_stay(status: &Status, bundle: &FleetBundle) -> Result<(), Problem> {
    for member in leaving_members(status, bundle) {
        let node = &member.enrolment.node;
        if let Some(component) = bound_to(status, node).first() {
            let why = format!(
                "it retires {}, which has the data of {component}",
                Wording::of(status).machine(node)
            );
            let todo = "run `swell fleet sync`, which says how to keep that data or give it up";
            return Err(Problem::refused("the member list was not handed to the agent", why, todo));
        }
    }
    Ok(())
}

/// Returns whether enough of `signers` have this role.
pub(crate) fn meets_threshold<'a>(role: &Role, signers: impl Iterator<Item = &'a PublicKey>) -> bool {
    signers.filter(|key| role.keys.contains(key)).count() >= usize::from(role.threshold)
}

fn title(rollout: &RolloutStatus) -> String {
    release_name(rollout) + &audiences::suffix(&rollout.select)
}

fn role_for<'a>(policy: &'a Policy, role: RoleName, rollout: &RolloutStatus) -> Cow<'a, Role> {
    policy.role_for(role, Subject::new(&rollout.select.rings, Some(&rollout.component)))
}

/// Whether machines refuse the release under `policy`.
fn is_void(rollout: &RolloutStatus, policy: &Policy) -> bool {
    if policy.ended.is_none() || policy.ending(rollout.rollout.0).is_some() {
        return false;
    }
    let signers = rollout.signed_by.iter().map(|signer| &signer.key);
    !meets_threshold(&role_for(policy, RoleName::Release, rollout), signers)
}

/// Whether the rollout may go on as if no operator had given it a command. Agents do not report who has signed one.
fn loses_commands(rollout: &RolloutStatus, present: &Policy, newest: &Policy) -> bool {
    if newest.ending(rollout.rollout.0).is_some() || is_void(rollout, newest) {
        return false;
    }
    let before = role_for(present, RoleName::Operator, rollout);
    let after = role_for(newest, RoleName::Operator, rollout);
    !keeps_signatures(&before, &after)
}

fn done_but_void<'a>(status: &'a Status, policy: &Policy) -> Vec<&'a RolloutStatus> {
    let mut found = Vec::new();
    for rollout in &status.rollouts {
        if rollout.ending != Some(Ending::Done) || !is_void(rollout, policy) {
            continue;
        }
        let current = audiences::done(status, &rollout.component, &rollout.select);
        if current.iter().any(|done| done.rollout == rollout.rollout) {
            found.push(rollout);
        }
    }
    found
}

fn lost_release(rollout: &RolloutStatus) -> Loss {
    Loss {
        what: format!("{} is done, but new machines refuse it", title(rollout)),
        remedy: "run `swell fleet rotate` with the root keys and an agent, or release it again with --force"
            .to_owned(),
    }
}

fn aborts(status: &Status, present: &Policy, newest: &Policy) -> Vec<Loss> {
    let mut losses = Vec::new();
    for rollout in &status.rollouts {
        // Agents give the kind of a stop only as text.
        let is_aborted = rollout.stopped_why.as_deref() == Some(Stop::Operator.message());
        if is_aborted && loses_commands(rollout, present, newest) {
            losses.push(Loss {
                what: format!("{} was aborted, and may go on", title(rollout)),
                remedy: format!("run `swell rollout abort {}`", rollout.rollout.0.short()),
            });
        }
    }
    losses
}

fn running_rollouts(status: &Status, newest: &Policy) -> Vec<Loss> {
    let mut losses = Vec::new();
    for rollout in &status.rollouts {
        if rollout.ending.is_none() && is_void(rollout, newest) {
            losses.push(Loss {
                what: format!("the rollout of {} stops, and is rolled back", title(rollout)),
                remedy: "if it is good, release it again".to_owned(),
            });
        }
    }
    losses
}
