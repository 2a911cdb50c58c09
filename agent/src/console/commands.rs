//! Runs the console's operator commands in the background: verify the rollout, sign locally, submit to the agent.

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::policy::FleetId;

use super::model::OperatorCommand;
use groundswell_agent::control::Client;
use groundswell_agent::control::api::SubmitOutcome;
use groundswell_agent::control::command::{self, CommandTarget};
use groundswell_release::bundle::Bundle;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;

/// Note attached to every command.
const NOTE: &str = "from the console";

/// Supplies the operator's keys and fleet bundle.
pub trait Operator {
    /// Loads the keys. Called for each command, so that they do not stay in memory.
    fn keys(&self) -> Result<Vec<AnySigner>, Problem>;

    /// The bundle to verify the agent's claims against. `None` means that the agent is trusted.
    fn bundle(&self, keys: &[PublicKey], agent_fleet: FleetId) -> Result<Option<Bundle>, Problem>;
}

pub(super) enum CommandStep {
    /// The rollout was looked up; the command is ready to sign.
    Sign(Box<UnsignedCommand>),
    /// The success or error message.
    Finished(Result<String, String>),
}

pub(super) struct UnsignedCommand {
    order: OperatorCommand,
    subject: CommandTarget,
    keys: Vec<AnySigner>,
}

/// Commands in flight.
pub(super) struct CommandQueue {
    client: Client,
    operator: Box<dyn Operator>,
    steps: FuturesUnordered<LocalBoxFuture<'static, CommandStep>>,
}

impl CommandQueue {
    pub(super) fn new(client: Client, operator: Box<dyn Operator>) -> Self {
        Self { client, operator, steps: FuturesUnordered::new() }
    }

    /// `None` if no command is in flight.
    pub(super) async fn next(&mut self) -> Option<CommandStep> {
        self.steps.next().await
    }

    /// Loads the keys and starts verifying the release's signatures.
    pub(super) fn begin(
        &mut self,
        order: OperatorCommand,
        claimed: &RolloutStatus,
        fleet: FleetId,
    ) -> Result<(), Problem> {
        let keys = self.operator.keys()?;
        let public: Vec<PublicKey> = keys.iter().map(|key| key.public()).collect();
        let own = self.operator.bundle(&public, fleet)?;
        let (client, claimed) = (self.client.clone(), claimed.clone());
        let look_up = async move {
            match CommandTarget::look_up(&client, &claimed, own.as_ref()).await {
                Ok(subject) => CommandStep::Sign(Box::new(UnsignedCommand { order, subject, keys })),
                Err(error) => CommandStep::Finished(Err(format!("{}; {}.", error.why, error.todo))),
            }
        };
        self.steps.push(look_up.boxed_local());
        Ok(())
    }

    /// Signs the command and starts submitting it.
    pub(super) fn sign(&mut self, unsigned: &UnsignedCommand) -> Result<(), Problem> {
        let name = unsigned.name();
        let fact = unsigned.sign()?;
        let client = self.client.clone();
        let submit = async move {
            CommandStep::Finished(match client.submit(&fact).await {
                Ok(SubmitOutcome::Accepted) => Ok(format!("{name}: signed and on its way.")),
                Ok(SubmitOutcome::Known) => Ok(format!("{name}: the fleet knows that already.")),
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
        };
        let rollout = &self.subject.rollout;
        let vouched = match &self.subject.vouched {
            Some(vouched) => vouched.to_string(),
            None => "(by the agent's word alone)".to_owned(),
        };
        format!("{order} {} {} {vouched}", rollout.component, rollout.version)
    }

    fn sign(&self) -> Result<SignedFact, Problem> {
        let instruction = match self.order {
            OperatorCommand::Pause => command::pause(&self.subject.rollout),
            OperatorCommand::Resume => command::resume(&self.subject.rollout),
            OperatorCommand::Abort => Instruction::Stop,
        };
        let (policy, signers) = self.subject.signers(&self.keys)?;
        self.subject.sign(instruction, NOTE, policy, &signers)
    }
}
