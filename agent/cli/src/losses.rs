//! Finds what a new policy undoes: everything that rests on signatures which no longer count under it. Whoever hands a
//! policy to an agent may not be who signed it, and a policy that was signed without an agent knows nothing of the fleet.

use std::borrow::Cow;
use std::fmt;

use groundswell_explain::Wording;
use groundswell_explain::describe::release_name;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::derived::Stop;
use groundswell_protocol::trust::directive::Demand;
use groundswell_protocol::trust::policy::{Policy, Role, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, truncated_join, truncated_list};

use crate::moves::{self, keeps_signatures};

/// How many things one message names.
const NAMED_MAX: usize = 32;

/// One thing that a policy undoes, and how to get it back afterwards.
pub(crate) struct Loss {
    pub(crate) what: String,
    pub(crate) remedy: String,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, self.remedy)
    }
}

/// All that an agent would lose to the newest policy of a bundle.
#[derive(Default)]
pub(crate) struct Losses {
    policy: u32,
    /// A policy that is signed while an agent answers records these.
    outcomes: Vec<Loss>,
    /// The new operator keys can sign these again.
    moves: Vec<Loss>,
    others: Vec<Loss>,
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
        let mut outcomes: Vec<Loss> = done.into_iter().map(lost_release).collect();
        outcomes.extend(aborts(status, present, newest));

        let mut others = orders(status, present, newest);
        others.extend(running_rollouts(status, newest));
        Self { policy: newest.version, outcomes, moves: lost_moves(status, bundle), others }
    }

    /// Leaves out the moves, for a caller that signs them again.
    pub(crate) fn without_moves(self) -> Self {
        Self { moves: Vec::new(), ..self }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Loss> {
        self.moves.iter().chain(&self.outcomes).chain(&self.others)
    }

    /// Fails if there are any.
    pub(crate) fn check(&self) -> Result<(), CliError> {
        let losses: Vec<&str> = self.iter().map(|loss| loss.what.as_str()).collect();
        if losses.is_empty() {
            return Ok(());
        }

        let mut remedies = Vec::new();
        if !self.moves.is_empty() {
            remedies.push("`swell fleet sync` with the new operator keys signs the moves again");
        }
        if !self.outcomes.is_empty() {
            remedies
                .push("`swell fleet rotate --root-keys DIR` with an agent records how the rollouts ended");
        }
        remedies.push("`swell fleet sync --force` hands the policy over anyway, and says what to repeat");
        let what = format!("policy {} was not handed to the agent", self.policy);
        let why = format!("with its keys, {}", truncated_join(&losses, "; ", NAMED_MAX));
        Err(CliError::new(Code::Refused, what, why, remedies.join("; ")))
    }
}

/// Returns the releases that new machines need, but refuse under `policy`.
pub(crate) fn refused_releases(status: &Status, policy: &Policy) -> Vec<Loss> {
    done_but_void(status, policy).into_iter().map(lost_release).collect()
}

/// Returns the pauses, pins, kills and directives that end with the operator keys of the `present` policy.
pub(crate) fn orders(status: &Status, present: &Policy, newest: &Policy) -> Vec<Loss> {
    let mut losses = pauses(status, present, newest);
    losses.extend(pins(status, newest));
    losses.extend(kills(status, newest));
    losses.extend(directives(status, present, newest));
    losses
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

fn pauses(status: &Status, present: &Policy, newest: &Policy) -> Vec<Loss> {
    let mut losses = Vec::new();
    for rollout in &status.rollouts {
        if rollout.paused && rollout.ending.is_none() && loses_commands(rollout, present, newest) {
            losses.push(Loss {
                what: format!("{} is paused, and may go on", title(rollout)),
                remedy: format!("run `swell rollout pause {}`", rollout.rollout.0.short()),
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

fn pins(status: &Status, newest: &Policy) -> Option<Loss> {
    let mut reasons = Vec::new();
    for signed in &status.pins {
        let signers = signed.signed_by.iter().map(|signer| &signer.key);
        let operators = newest.role_for(RoleName::Operator, Subject::pin(&signed.pin));
        if signed.in_force && !meets_threshold(&operators, signers) {
            reasons.push(format!("{:?}", signed.pin.reason));
        }
    }
    if reasons.is_empty() {
        return None;
    }
    let what = format!(
        "too few operator signatures count for {} ({}), so releases may reach those machines",
        count(reasons.len() as u64, "pin"),
        truncated_list(&reasons, NAMED_MAX)
    );
    Some(Loss { what, remedy: "sign again with `swell pin`".to_owned() })
}

fn kills(status: &Status, newest: &Policy) -> Option<Loss> {
    let mut flags = Vec::new();
    for signed in &status.kills {
        if !signed.kill.is_lifted && !meets_threshold(&newest.roles.operator, signed.keys.iter()) {
            flags.push(signed.kill.flag.clone());
        }
    }
    if flags.is_empty() {
        return None;
    }
    let what = format!(
        "too few operator signatures count for the kill of {}, so those flags are live again",
        truncated_list(&flags, NAMED_MAX)
    );
    Some(Loss { what, remedy: "repeat `swell flag kill`".to_owned() })
}

/// Names the drains, numbers of replicas and silences. Agents do not report who has signed them.
fn directives(status: &Status, present: &Policy, newest: &Policy) -> Option<Loss> {
    if keeps_signatures(&present.roles.operator, &newest.roles.operator) {
        return None;
    }
    let wording = Wording::of(status);
    let mut ended = Vec::new();
    for directive in status.placement.directives.iter().filter(|directive| !directive.is_lifted) {
        match &directive.demand {
            Demand::Scale { component, replicas, .. } => {
                ended.push(format!("{component} scaled to {replicas}"));
            }
            Demand::Drain { node } => ended.push(format!("the drain of {}", wording.machine(node))),
            Demand::Silence { until, .. } if *until > unix_seconds() => ended.push("a silence".to_owned()),
            Demand::Silence { .. } | Demand::Move { .. } => {}
        }
    }
    if ended.is_empty() {
        return None;
    }
    let orders = truncated_list(&ended, NAMED_MAX);
    let what = format!("the orders that a removed or limited key gave end ({orders})");
    Some(Loss { what, remedy: "repeat them".to_owned() })
}

fn lost_moves(status: &Status, bundle: &FleetBundle) -> Vec<Loss> {
    let wording = Wording::of(status);
    let mut losses = Vec::new();
    for (component, directive) in moves::at_risk(status, bundle) {
        let Demand::Move { machines, .. } = &directive.demand else { continue };
        let homes = wording.machines(machines);
        let command = if machines.len() == 1 {
            format!("run `swell component move {component} --to {homes}`")
        } else {
            format!("move its replicas to {homes} again")
        };
        losses.push(Loss {
            what: format!("the move of {component} to {homes} ends, which can take it down"),
            remedy: format!("{command} with the new operator keys"),
        });
    }
    losses
}
