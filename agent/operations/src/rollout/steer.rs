//! Pauses, resumes, approves, promotes or aborts a rollout. [`decide`] says whether that applies, and what is signed.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use groundswell_api::approval::{self, Gate};
use groundswell_api::command::CommandTarget;
use groundswell_api::promotion;
use groundswell_explain::commands::{Decision, Order, decide};
use groundswell_explain::describe::{describe_instruction, release_name};
use groundswell_explain::outline::Outline;
use groundswell_explain::{Wording, evidence, remaining};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::audiences;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;

use super::find::{RolloutSelector, records};
use crate::agent_trust::{AgentTrust, LocalBundle};
use crate::context::Context;
use crate::operation::{Operation, Plan, Proposal};
use crate::operator::keys_and_bundle;

/// Jurors that have only just learnt of a release are given this long to be heard, before they count as absent.
const LISTEN_TIME: Duration = Duration::from_secs(3);
const LISTEN_EVERY: Duration = Duration::from_millis(100);

/// An operator's command to one rollout.
#[derive(Clone, Debug)]
pub struct Steer {
    pub which: RolloutSelector,
    pub order: Order,
    /// It is recorded in the history.
    pub reason: String,
    pub trust: AgentTrust,
}

pub struct Facts {
    status: Status,
    wording: Wording,
    /// The rollout that was named.
    named: RolloutId,
    /// What is signed for: all parts of the bundle for an approval, and else the named rollout alone.
    pub targets: Vec<CommandTarget>,
    /// The operator's own bundle. Without one, the agent is trusted about the targets.
    pub verified_against: Option<PathBuf>,
    keys: Vec<AnySigner>,
}

impl Facts {
    /// Returns the rollout that was named.
    pub fn target(&self) -> &CommandTarget {
        let mut targets = self.targets.iter();
        targets.find(|target| target.rollout.rollout == self.named).expect("BUG: it is among the targets")
    }

    /// Returns who has signed the named release, if that was verified.
    pub fn signed_by(&self) -> Vec<PublicKey> {
        self.target().vouched.as_ref().map(|vouched| vouched.signed_by.clone()).unwrap_or_default()
    }
}

pub struct Steering {
    pub rollout: RolloutId,
    pub decision: Decision,
    pub approval: Option<Approval>,
    /// The names of the releases that it is signed for.
    releases: Vec<String>,
    is_verified: bool,
}

/// What an approver should know. It changes as votes arrive, so it is no part of the outline.
pub struct Approval {
    pub gate: Gate,
    /// How the machines before it have fared.
    pub evidence: Vec<String>,
    /// What must still happen before its machines switch.
    pub remaining: Vec<String>,
}

impl Plan for Steering {
    fn outline(&self) -> Outline {
        let Decision { instruction, waiver, title, effect, .. } = &self.decision;
        let releases = self.releases.join(", ");
        let mut outline = Outline { steps: vec![effect.clone()], ..Outline::default() };
        outline.signs.extend(waiver.map(|waiver| describe_instruction(Instruction::Waive(waiver))));
        outline.signs.push(format!("{title}, for {releases}"));
        if *instruction == Instruction::Stop {
            outline.warnings.push("it cannot be undone".to_owned());
        }
        if !self.is_verified {
            outline.warnings.push("the agent is trusted about which release this is".to_owned());
        }
        outline
    }
}

pub struct Steered {
    /// It is `false` if the fleet had the command already, or a later one.
    pub is_new: bool,
}

impl Steer {
    pub fn new(rollout: RolloutId, order: Order) -> Self {
        let which = RolloutSelector::named(&rollout.0.to_string());
        Self { which, order, reason: String::new(), trust: AgentTrust::default() }
    }

    /// Gathers enough to show the plan, on the agent's word.
    pub fn gather_without_keys(&self, context: &Context) -> Result<Facts, Problem> {
        let (status, named) = self.find(context)?;
        self.look_up(status, &named, None, context)
    }

    /// Finds the rollout as the agent reports it. An order that does not apply is refused before any key is opened.
    fn find(&self, context: &Context) -> Result<(Status, RolloutStatus), Problem> {
        if matches!(self.order, Order::Promote(_)) {
            listen_for_jurors(&self.which, context)?;
        }
        let status = context.daemon()?.live_status()?.node;
        let named = self.which.find_for_command(&status, || records(context))?.clone();
        decide(&status, &named, &self.order)?;
        Ok((status, named))
    }

    /// Verifies the agent's claims against `own`, so that what is shown and signed goes by signed documents.
    fn look_up(
        &self,
        status: Status,
        named: &RolloutStatus,
        own: Option<LocalBundle>,
        context: &Context,
    ) -> Result<Facts, Problem> {
        let daemon = context.daemon()?;
        let parts = match self.order {
            Order::Approve(_) => approval::parts(&status, named)?,
            _ => vec![named],
        };
        let mut targets = Vec::new();
        for part in parts {
            targets.push(daemon.subject(part, own.as_ref().map(|own| &own.bundle))?);
        }
        Ok(Facts {
            wording: context.wording(&status),
            status,
            named: named.rollout,
            targets,
            verified_against: own.map(|own| own.path),
            keys: Vec::new(),
        })
    }
}

impl Operation for Steer {
    type Facts = Facts;
    type Plan = Steering;
    type Outcome = Steered;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let (status, named) = self.find(context)?;
        let (keys, own) = keys_and_bundle(&self.trust, status.fleet, context)?;
        let facts = self.look_up(status, &named, own, context)?;
        for target in &facts.targets {
            target.signers(&keys)?;
        }
        Ok(Facts { keys, ..facts })
    }

    fn plan(&self, facts: &Facts) -> Result<Steering, Problem> {
        let Facts { status, wording, .. } = facts;
        let rollout = &facts.target().rollout;
        let decision = decide(status, rollout, &self.order)?;
        let parts: Vec<_> = facts.targets.iter().map(|target| &target.rollout).collect();
        let approval = decision.gate.map(|gate| Approval {
            gate,
            evidence: evidence(&parts, gate, wording),
            remaining: remaining(status, &parts, gate, wording),
        });
        Ok(Steering {
            rollout: rollout.rollout,
            decision,
            approval,
            releases: parts.into_iter().map(name_of).collect(),
            is_verified: facts.verified_against.is_some(),
        })
    }

    fn apply(&self, plan: &Steering, facts: &mut Facts, context: &Context) -> Result<Steered, Problem> {
        // All are signed before any is sent, so that a missing key approves no part.
        let mut signed = Vec::new();
        for target in &facts.targets {
            let (policy, signers) = target.signers(&facts.keys)?;
            for instruction in plan.decision.instructions() {
                signed.push(target.sign(instruction, &self.reason, policy, &signers)?);
            }
        }

        let daemon = context.daemon()?;
        let mut has_new_fact = false;
        for fact in &signed {
            has_new_fact |= daemon.submit_fact(fact)?;
        }
        let is_approved =
            |gate: Gate| facts.targets.iter().all(|target| gate.is_approved_in(&target.rollout));
        let was_approved = plan.decision.gate.is_some_and(is_approved);
        Ok(Steered { is_new: has_new_fact && !was_approved })
    }

    /// Keeps the keys, so that no passphrase is asked for twice.
    fn refresh(&self, facts: &mut Facts, context: &Context) -> Result<(), Problem> {
        let (status, named) = self.find(context)?;
        let public: Vec<PublicKey> = facts.keys.iter().map(|key| key.public()).collect();
        let own = self.trust.read(&public, status.fleet, context)?;
        let fresh = self.look_up(status, &named, own, context)?;
        *facts = Facts { keys: std::mem::take(&mut facts.keys), ..fresh };
        Ok(())
    }
}

/// The id tells apart two releases of one version.
fn name_of(rollout: &RolloutStatus) -> String {
    let audience = audiences::suffix(&rollout.select);
    format!("{}{audience}, rollout {}", release_name(rollout), rollout.rollout.0.short())
}

/// Gives absent jurors a moment to be heard. Returns those that are still absent then, if the others are no quorum.
pub(crate) fn listen_for_jurors(which: &RolloutSelector, context: &Context) -> Result<Vec<NodeId>, Problem> {
    let daemon = context.daemon()?;
    let since = Instant::now();
    loop {
        let status = daemon.live_status()?.node;
        let absent = promotion::absent_jurors(which.find_for_command(&status, || records(context))?);
        if absent.is_empty() || since.elapsed() >= LISTEN_TIME {
            return Ok(absent);
        }
        std::thread::sleep(LISTEN_EVERY);
    }
}

/// Aborts without asking, for the command that has published the release and seen it fail on every machine that tried.
pub(crate) fn abort_failed(rollout: RolloutId, context: &Context) -> Result<(), Problem> {
    let request = Steer { reason: "it runs on no machine".to_owned(), ..Steer::new(rollout, Order::Abort) };
    Proposal::new(request, context)?.finish(context)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use groundswell_explain::commands::PromoteTarget;
    use groundswell_protocol::node::record::Ending;
    use groundswell_release::sample::{ringed, status};
    use groundswell_release::testing::small_fleet;
    use proptest::prelude::*;

    use super::*;

    fn facts(rollout: RolloutStatus) -> Facts {
        Facts {
            status: status(vec![rollout.clone()]),
            wording: Wording::sample(),
            named: rollout.rollout,
            targets: vec![CommandTarget { rollout, bundle: small_fleet().1, vouched: None }],
            verified_against: None,
            keys: Vec::new(),
        }
    }

    fn rollouts() -> impl Strategy<Value = RolloutStatus> {
        let endings = prop::sample::select(vec![None, None, None, Some(Ending::Done), Some(Ending::Stopped)]);
        (0..=12_u32, any::<bool>(), 0..=9_usize, endings).prop_map(|(open, is_approved, silent, ending)| {
            let mut rollout = RolloutStatus { open, ending, ..ringed() };
            rollout.gates.rings[1].approved = is_approved;
            rollout.ballots.iter_mut().take(silent).for_each(|ballot| ballot.fresh = false);
            rollout
        })
    }

    fn orders() -> impl Strategy<Value = Order> {
        let mut orders = vec![Order::Pause, Order::Resume, Order::Approve(None), Order::Abort];
        let targets = [PromoteTarget::Nodes(2), PromoteTarget::All, PromoteTarget::Done];
        orders.extend(targets.map(Some).into_iter().chain([None]).map(Order::Promote));
        prop::sample::select(orders)
    }

    proptest! {
        #[test]
        fn only_a_named_target_goes_past_an_approval(rollout in rollouts()) {
            let production = rollout.gates.rings[1].clone();
            prop_assume!(rollout.open <= production.first);
            let plan = Steer::new(rollout.rollout, Order::Promote(None)).plan(&facts(rollout));
            if let Ok(plan) = plan
                && let Instruction::Promote(open) = plan.decision.instruction
            {
                prop_assert!(production.approved || open <= production.first);
            }
        }

        #[test]
        fn the_outline_lists_all_that_is_signed_and_ignores_the_clock(rollout in rollouts(), order in orders()) {
            let has_ended = rollout.ending.is_some();
            let request = Steer::new(rollout.rollout, order);
            let mut facts = facts(rollout);
            let Ok(plan) = request.plan(&facts) else { return Ok(()) };
            prop_assert!(!has_ended);
            prop_assert_eq!(plan.outline().signs.len(), plan.decision.instructions().count());

            facts.wording.now += 86_400;
            facts.targets[0].rollout.next_flow_counter += 1;
            prop_assert_eq!(request.plan(&facts).unwrap().outline(), plan.outline());
        }
    }
}
