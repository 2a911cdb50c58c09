//! An operator's command, signed where the operator sits: no agent ever holds an operator's key.

use std::sync::Arc;

use groundswell_protocol::facts::{RolloutId, SignedFact, Statement};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::command::{Command, Instruction};
use groundswell_protocol::trust::names::to_note;
use groundswell_protocol::trust::policy::{Policy, RoleName};
use groundswell_protocol::version::AgentVersion;

use super::Client;
use super::client::{ClientError, ClientErrorKind};
use groundswell_release::bundle::Bundle;
use groundswell_release::keys::{self, Signer};
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;
use groundswell_release::vouched::VouchedRelease;

/// What a command is about, and the documents by which it is signed.
#[derive(Clone, Debug)]
pub struct Subject {
    /// The rollout; what people signed of it is as they signed it.
    pub rollout: RolloutStatus,
    /// The fleet's documents.
    pub bundle: Bundle,
    /// Who vouches for the release; none if the agent's word was taken for all of it.
    pub vouched: Option<VouchedRelease>,
}

impl Subject {
    /// Looks up the rollout that an agent names. With a bundle of the operator's `own` nothing of the agent's is signed that
    /// this one does not vouch for; the agent's may be newer, if it follows from it.
    ///
    /// # Errors
    /// When the agent cannot be asked, or says what nobody signed.
    pub async fn look_up(
        client: &Client,
        claimed: &RolloutStatus,
        own: Option<&Bundle>,
    ) -> Result<Self, ClientError> {
        let theirs = Bundle::from_facts(client.trust().await?).map_err(|why| {
            let todo = "check the agent's log and its fleet bundle";
            refused("cannot use the agent's fleet documents", why, todo)
        })?;
        let Some(own) = own else {
            return Ok(Self { rollout: claimed.clone(), bundle: theirs, vouched: None });
        };
        let bundle = own.clone().newer_of(&theirs).map_err(|why| {
            let todo = "name the socket of an agent of your fleet, or the right bundle with --bundle";
            refused("your fleet bundle and the agent disagree", why, todo)
        })?;
        let what = "cannot tell what the order would be for";
        let documents = match client.release(claimed.rollout).await {
            Ok(documents) => documents,
            Err(error) if error.kind != ClientErrorKind::NotFound => return Err(error),
            // Scripts go on while a fleet is updated. Once its policy leaves out old agents nobody can pose as one.
            Err(_) if may_be_too_old(&client.status().await?.version, &bundle) => {
                return Ok(Self { rollout: claimed.clone(), bundle, vouched: None });
            }
            Err(error) => {
                return Err(ClientError {
                    what: what.to_owned(),
                    why: format!("the agent does not show what people signed ({})", error.why),
                    todo: "name the socket of another agent, or say --trust-agent to take this one's word"
                        .to_owned(),
                    ..error
                });
            }
        };
        let vouched = VouchedRelease::check(claimed, documents, &bundle).map_err(|why| {
            refused(what, why, "do not trust this agent: name another one's socket, and look at its machine")
        })?;
        let (members, targets) = (vouched.members, vouched.targets.clone());
        let rollout = RolloutStatus { members, targets, ..claimed.clone() };
        Ok(Self { rollout, bundle, vouched: Some(vouched) })
    }

    /// The version of the policy to sign a command under, and as many of `keys` as it asks for.
    ///
    /// # Errors
    /// When there are too few.
    pub fn signers<'a, S: Signer>(&self, keys: &'a [S]) -> Result<(u32, Vec<&'a S>), Problem> {
        let choose = |policy: &Arc<Policy>| {
            let signers = choose_signers(policy, RoleName::Operator, keys, "cannot sign the command")?;
            Ok((policy.version, signers))
        };
        let newest = self.bundle.newest_policy();
        // Under a policy that all members of the rollout understand the command reaches all of them.
        let mut understood = (1..=newest.version).rev().filter_map(|version| self.bundle.policy(version));
        match understood.find(|policy| policy.needs_agent <= self.rollout.needs_agent).map(choose) {
            Some(Ok(chosen)) => Ok(chosen),
            _ => choose(newest),
        }
    }

    /// The command, signed by `signers` under the policy of that version.
    ///
    /// # Errors
    /// When one of them cannot sign.
    pub fn sign<S: Signer>(
        &self,
        instruction: Instruction,
        note: &str,
        policy: u32,
        signers: &[&S],
    ) -> Result<SignedFact, Problem> {
        let statement = statement(self.rollout.rollout, instruction, note, policy);
        Ok(keys::state(self.bundle.fleet(), statement, signers)?.signed)
    }
}

/// Whether an agent of this version may be unable to show what people signed.
fn may_be_too_old(agent: &str, bundle: &Bundle) -> bool {
    let is_old = agent.parse().is_ok_and(|version: AgentVersion| version < AgentVersion::EXTENSIBLE);
    is_old && bundle.newest_policy().needs_agent < AgentVersion::EXTENSIBLE
}

fn refused(what: &str, why: String, todo: &str) -> ClientError {
    ClientError { kind: ClientErrorKind::BadInput, what: what.to_owned(), why, todo: todo.to_owned() }
}

/// `instruction` on `rollout`. What does not fit a note is cut from `note`.
pub(super) fn statement(rollout: RolloutId, instruction: Instruction, note: &str, policy: u32) -> Statement {
    Statement::Command(Command { rollout, policy, instruction, note: to_note(note) })
}

/// Pause, outranking every pause and resume that `rollout` has seen.
pub fn pause(rollout: &RolloutStatus) -> Instruction {
    Instruction::Flow { counter: rollout.next_flow_counter, pause: true }
}

/// Resume, outranking every pause and resume that `rollout` has seen.
pub fn resume(rollout: &RolloutStatus) -> Instruction {
    Instruction::Flow { counter: rollout.next_flow_counter, pause: false }
}

#[cfg(test)]
mod tests {
    use groundswell_release::testing::{Keys, first_policy, released, small_fleet};

    use super::*;
    use crate::control::testing::House;

    #[tokio::test]
    async fn an_agent_that_shows_no_signatures_is_believed_only_where_that_is_wanted() {
        let (keys, bundle) = small_fleet();
        let (claimed, manifest) = released(&bundle, "web", &keys.release);
        let house = House::new().await;
        *house.fake.facts.lock().expect("facts") = bundle.facts();
        let look_up = async |own| Subject::look_up(&house.client, &claimed, own).await;
        let refused = look_up(Some(&bundle)).await.expect_err("it shows nothing");
        assert!(refused.todo.contains("--trust-agent"), "{refused:?}");
        assert_eq!(look_up(None).await.expect("its word").vouched, None);
        *house.fake.version.lock().expect("a version") = "0.1.0";
        assert_eq!(look_up(Some(&bundle)).await.expect("it cannot show anything").vouched, None);

        let census = bundle.census_fact().expect("a census").signed.clone();
        *house.fake.release.lock().expect("a release") = vec![manifest, census];
        let subject = look_up(Some(&bundle)).await.expect("vouched for");
        assert_eq!((claimed.members, subject.rollout.members), (12, 3), "as people signed it");
        let other = Bundle::found(first_policy(&Keys::new(5))).expect("founds");
        let refused = look_up(Some(&other)).await.expect_err("another fleet");
        assert!(refused.todo.contains("--bundle"), "{refused:?}");
        house.stop().await;
    }
}
