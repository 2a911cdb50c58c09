//! Runs the console's operator commands in the background: verify the rollout, sign locally, submit to the agent.

use futures::future::{LocalBoxFuture, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use groundswell_api::command::{self, CommandTarget, Operator};
use groundswell_api::messages::SubmitOutcome;
use groundswell_api::{Client, approval};
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;

use super::model::OperatorCommand;

/// The note that every command carries into the history.
const NOTE: &str = "from the console";

pub(super) enum CommandStep {
    /// The rollout was looked up; the command is ready to sign.
    Sign(Box<UnsignedCommand>),
    /// The success or error message.
    Finished(Result<String, String>),
}

pub(super) struct UnsignedCommand {
    order: OperatorCommand,
    /// What is signed for: all parts of the bundle for an approval, otherwise one rollout.
    targets: Vec<CommandTarget>,
    keys: Vec<AnySigner>,
}

/// The commands that are in flight.
pub(super) struct CommandQueue {
    client: Client,
    operator: Box<dyn Operator>,
    steps: FuturesUnordered<LocalBoxFuture<'static, CommandStep>>,
}

impl CommandQueue {
    pub(super) fn new(client: Client, operator: Box<dyn Operator>) -> Self {
        Self { client, operator, steps: FuturesUnordered::new() }
    }

    /// Waits for the next step of any command, or returns `None` if none is in flight.
    pub(super) async fn next(&mut self) -> Option<CommandStep> {
        self.steps.next().await
    }

    /// Loads the keys and starts verifying the release's signatures.
    pub(super) fn begin(
        &mut self,
        order: OperatorCommand,
        claimed: &RolloutStatus,
        status: &Status,
    ) -> Result<(), Problem> {
        let keys = self.operator.keys()?;
        let public: Vec<PublicKey> = keys.iter().map(|key| key.public()).collect();
        let local_bundle = self.operator.bundle(&public, status.fleet)?;
        let claimed = match order {
            OperatorCommand::Approve(_) => approval::parts(status, claimed)?,
            _ => vec![claimed],
        };
        let client = self.client.clone();
        let claimed = Vec::from_iter(claimed.into_iter().cloned());
        let look_up = async move {
            let lookups =
                claimed.iter().map(|part| CommandTarget::look_up(&client, part, local_bundle.as_ref()));
            match try_join_all(lookups).await {
                Ok(targets) => CommandStep::Sign(Box::new(UnsignedCommand { order, targets, keys })),
                Err(error) => CommandStep::Finished(Err(format!("{}; {}.", error.why, error.todo))),
            }
        };
        self.steps.push(look_up.boxed_local());
        Ok(())
    }

    /// Signs the command and starts submitting it.
    pub(super) fn sign(&mut self, unsigned: &UnsignedCommand) -> Result<(), Problem> {
        let name = unsigned.name();
        let facts = unsigned.sign()?;
        let client = self.client.clone();
        let submit = async move {
            let submitted = try_join_all(facts.iter().map(|fact| client.submit(fact))).await;
            CommandStep::Finished(match submitted {
                Ok(outcomes) if outcomes.contains(&SubmitOutcome::Accepted) => {
                    Ok(format!("{name}: signed and on its way."))
                }
                Ok(_) => Ok(format!("{name}: the fleet knows that already.")),
                Err(error) => Err(format!("{name}: {}.", error.why)),
            })
        };
        self.steps.push(submit.boxed_local());
        Ok(())
    }
}

impl UnsignedCommand {
    /// Describes the command and the release's signers.
    fn name(&self) -> String {
        let order = match self.order {
            OperatorCommand::Pause => "Pause",
            OperatorCommand::Resume => "Resume",
            OperatorCommand::Abort => "Abort",
            OperatorCommand::Approve(_) => "Approve",
        };
        let rollout = &self.targets[0].rollout;
        let vouched = match &self.targets[0].vouched {
            Some(vouched) => vouched.to_string(),
            None => "(by the agent's word alone)".to_owned(),
        };
        format!("{order} {} {} {vouched}", rollout.component, rollout.version)
    }

    fn sign(&self) -> Result<Vec<SignedFact>, Problem> {
        let target = &self.targets[0];
        let instruction = match self.order {
            OperatorCommand::Pause => command::pause(&target.rollout),
            OperatorCommand::Resume => command::resume(&target.rollout),
            OperatorCommand::Abort => Instruction::Stop,
            OperatorCommand::Approve(ring) => return approval::sign(&self.targets, ring, NOTE, &self.keys),
        };
        let (policy, signers) = target.signers(&self.keys)?;
        Ok(vec![target.sign(instruction, NOTE, policy, &signers)?])
    }
}
