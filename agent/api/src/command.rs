//! Builds and signs operator commands on the client side: no agent ever holds an operator's key.

use std::fmt::Display;
use std::sync::Arc;

use groundswell_protocol::facts::{Fact, RolloutId, SignedFact, Statement};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::command::{Command, Instruction};
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::{self, Signer};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers_for;
use groundswell_release::verified::VerifiedRelease;

use crate::Client;
use crate::client::{ClientError, ClientErrorKind};

const DISTRUST: &str = "do not trust this agent: name another one's socket, and look at its machine";

/// The rollout that a command targets, and the documents needed to sign it.
#[derive(Clone, Debug)]
pub struct CommandTarget {
    /// If `vouched` is set, the signed fields come from the verified documents.
    pub rollout: RolloutStatus,
    /// The fleet's documents.
    pub bundle: FleetBundle,
    /// The verified release; `None` if the agent was trusted without verification.
    pub vouched: Option<VerifiedRelease>,
}

impl CommandTarget {
    /// Looks up the rollout that an agent reports. Given the operator's `own` bundle, verifies the agent's claims
    /// against it; the agent's bundle is used if it is a valid successor.
    ///
    /// # Errors
    /// If the request fails, or the agent's claims are not backed by signatures.
    pub async fn look_up(
        client: &Client,
        claimed: &RolloutStatus,
        own: Option<&FleetBundle>,
    ) -> Result<Self, ClientError> {
        let bundle = fleet_documents(client, own).await?;
        if own.is_none() {
            return Ok(Self { rollout: claimed.clone(), bundle, vouched: None });
        }

        let what = "cannot verify which release the command is for";
        let documents = match client.release(claimed.rollout).await {
            Ok(documents) => documents,
            Err(error) if error.kind != ClientErrorKind::NotFound => return Err(error),
            Err(error) => {
                return Err(ClientError {
                    what: what.to_owned(),
                    why: format!("the agent does not provide the signed release ({})", error.why),
                    todo: "name another agent, or pass --trust-agent to skip verification".to_owned(),
                    ..error
                });
            }
        };

        let manifest = documents.first().cloned();
        let vouched = VerifiedRelease::check(claimed, documents, &bundle)
            .map_err(|why| bad_input(what, why, DISTRUST))?;
        check_gates(claimed, manifest, &bundle).map_err(|why| bad_input(what, why, DISTRUST))?;

        let members = vouched.members;
        let targets = vouched.targets.clone();
        let rollout = RolloutStatus { members, targets, ..claimed.clone() };
        Ok(Self { rollout, bundle, vouched: Some(vouched) })
    }

    /// Picks the policy version to sign under and as many of `keys` as it requires. Fails if there are too few.
    pub fn signers<'a, S: Signer>(&self, keys: &'a [S]) -> Result<(u32, Vec<&'a S>), Problem> {
        let subject = match &self.vouched {
            Some(release) => Subject::release(&release.manifest),
            None => Subject::new(&self.rollout.select.rings, Some(&self.rollout.component)),
        };
        let choose = |policy: &Arc<Policy>| {
            let signers =
                choose_signers_for(policy, RoleName::Operator, subject, keys, "cannot sign the command")?;
            Ok((policy.version, signers))
        };
        let newest = self.bundle.newest_policy();
        // An earlier policy would not know of a key's limit.
        if keys.iter().any(|key| newest.limit_of(&key.public()).is_some()) {
            return choose(newest);
        }
        // Prefer a policy that every member of the rollout understands, so that the command reaches them all.
        let mut policies = (1..=newest.version).rev().filter_map(|version| self.bundle.policy(version));
        if let Some(understood) = policies.find(|policy| policy.needs_agent <= self.rollout.needs_agent)
            && let Ok(chosen) = choose(understood)
        {
            return Ok(chosen);
        }
        choose(newest)
    }

    /// Signs the command under the given policy version.
    pub fn sign<S: Signer>(
        &self,
        instruction: Instruction,
        note: &str,
        policy: u32,
        signers: &[&S],
    ) -> Result<SignedFact, Problem> {
        let statement = statement(self.rollout.rollout, instruction, note, policy);
        Ok(keys::sign_statement(self.bundle.fleet(), statement, signers)?.signed)
    }
}

/// Fetches the agent's policies and census. With the operator's `own` bundle, the newer of the two, which must agree.
pub async fn fleet_documents(client: &Client, own: Option<&FleetBundle>) -> Result<FleetBundle, ClientError> {
    let theirs = FleetBundle::from_facts(client.trust().await?).map_err(|why| {
        let todo = "check the agent's log and its fleet bundle";
        bad_input("cannot use the agent's fleet documents", why, todo)
    })?;
    let Some(own) = own else { return Ok(theirs) };
    own.clone().newer_of(&theirs).map_err(|why| {
        let todo = "name an agent of your fleet with --agent, or the right fleet directory with --dir";
        bad_input("your fleet bundle and the agent disagree", why, todo)
    })
}

#[derive(Debug, thiserror::Error)]
enum GatesError {
    #[error("the document is not a manifest")]
    NoManifest,
    #[error("the agent reports other environments, gates or parts than were signed")]
    NotAsSigned,
}

/// Checks that the rings, the canary's gate and the parts which the agent reports are the signed ones. An approval names
/// its ring by position, so an agent that renamed rings could get the wrong one approved.
fn check_gates(
    claimed: &RolloutStatus,
    manifest: Option<SignedFact>,
    bundle: &FleetBundle,
) -> Result<(), GatesError> {
    let fact = manifest.and_then(|signed| Fact::read(bundle.fleet(), signed).ok());
    let Some(Statement::Manifest(manifest)) = fact.as_ref().map(|fact| &fact.statement) else {
        return Err(GatesError::NoManifest);
    };

    let claimed_rings = claimed.gates.rings.iter().map(|ring| &ring.plan);
    let claimed_parts = claimed.gates.bundle.iter().map(|part| (&part.component, part.order));
    let signed_parts =
        manifest.bundle.iter().flat_map(|bundle| &bundle.parts).map(|part| (&part.component, part.order));
    let plan = &manifest.plan;
    let claimed_canary = claimed.gates.canary.as_ref().map(|canary| (&canary.plan, canary.approval as usize));
    let signed_canary = (!plan.canary.is_empty()).then(|| (&plan.canary, plan.canary_approval()));
    if claimed_rings.ne(&plan.rings) || claimed_canary != signed_canary || claimed_parts.ne(signed_parts) {
        return Err(GatesError::NotAsSigned);
    }
    Ok(())
}

fn bad_input(what: &str, why: impl Display, todo: &str) -> ClientError {
    ClientError {
        kind: ClientErrorKind::BadInput,
        what: what.to_owned(),
        why: why.to_string(),
        todo: todo.to_owned(),
    }
}

/// Builds the command statement, truncating `note` to fit.
pub fn statement(rollout: RolloutId, instruction: Instruction, note: &str, policy: u32) -> Statement {
    Statement::Command(Command { rollout, policy, instruction, note: to_note(note) })
}

/// Returns a pause that outranks every pause and resume that `rollout` has seen.
pub fn pause(rollout: &RolloutStatus) -> Instruction {
    Instruction::Flow { counter: rollout.next_flow_counter, pause: true }
}

/// Returns a resume that outranks every pause and resume that `rollout` has seen.
pub fn resume(rollout: &RolloutStatus) -> Instruction {
    Instruction::Flow { counter: rollout.next_flow_counter, pause: false }
}
