//! Runs the console's operator commands in the background: verify the rollout, sign locally, submit to the agent.

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::command::Instruction;
use groundswell_protocol::trust::policy::FleetId;

use super::model::Order;
use groundswell_agent::control::Client;
use groundswell_agent::control::api::Submitted;
use groundswell_agent::control::command::{self, Subject};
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
    fn bundle(&self, keys: &[PublicKey], asked: FleetId) -> Result<Option<Bundle>, Problem>;
}

pub(super) enum Step {
    /// The rollout was looked up; the command is ready to sign.
    Sign(Box<Unsigned>),
    /// The success or error message.
    Said(Result<String, String>),
}

pub(super) struct Unsigned {
    order: Order,
    subject: Subject,
    keys: Vec<AnySigner>,
}

/// Commands in flight.
pub(super) struct Orders {
    client: Client,
    operator: Box<dyn Operator>,
    steps: FuturesUnordered<LocalBoxFuture<'static, Step>>,
}

impl Orders {
    pub(super) fn new(client: Client, operator: Box<dyn Operator>) -> Self {
        Self { client, operator, steps: FuturesUnordered::new() }
    }

    /// `None` if no command is in flight.
    pub(super) async fn next(&mut self) -> Option<Step> {
        self.steps.next().await
    }

    /// Loads the keys and starts verifying the release's signatures.
    pub(super) fn begin(
        &mut self,
        order: Order,
        claimed: &RolloutStatus,
        fleet: FleetId,
    ) -> Result<(), Problem> {
        let keys = self.operator.keys()?;
        let public: Vec<PublicKey> = keys.iter().map(|key| key.public()).collect();
        let own = self.operator.bundle(&public, fleet)?;
        let (client, claimed) = (self.client.clone(), claimed.clone());
        let look_up = async move {
            match Subject::look_up(&client, &claimed, own.as_ref()).await {
                Ok(subject) => Step::Sign(Box::new(Unsigned { order, subject, keys })),
                Err(error) => Step::Said(Err(format!("{}; {}.", error.why, error.todo))),
            }
        };
        self.steps.push(look_up.boxed_local());
        Ok(())
    }

    /// Signs the command and starts submitting it.
    pub(super) fn sign(&mut self, unsigned: &Unsigned) -> Result<(), Problem> {
        let name = unsigned.name();
        let fact = unsigned.sign()?;
        let client = self.client.clone();
        let hand_in = async move {
            Step::Said(match client.submit(&fact).await {
                Ok(Submitted::Accepted) => Ok(format!("{name}: signed and on its way.")),
                Ok(Submitted::Known) => Ok(format!("{name}: the fleet knows that already.")),
                Err(error) => Err(format!("{name}: {}.", error.why)),
            })
        };
        self.steps.push(hand_in.boxed_local());
        Ok(())
    }
}

impl Unsigned {
    /// Describes the command and the release's signers.
    fn name(&self) -> String {
        let order = match self.order {
            Order::Pause => "Pause",
            Order::Resume => "Resume",
            Order::Abort => "Abort",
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
            Order::Pause => command::pause(&self.subject.rollout),
            Order::Resume => command::resume(&self.subject.rollout),
            Order::Abort => Instruction::Stop,
        };
        let (policy, signers) = self.subject.signers(&self.keys)?;
        self.subject.sign(instruction, NOTE, policy, &signers)
    }
}
