//! Orders: looked up at the agent, signed here, handed in. The screen lives on meanwhile.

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

/// What orders from here say for people.
const NOTE: &str = "from the console";

/// What an operator signs with, and by which documents.
pub trait Operator {
    /// The keys: read when an order is given, and not kept.
    ///
    /// # Errors
    /// When one cannot be used.
    fn keys(&self) -> Result<Vec<AnySigner>, Problem>;

    /// The operator's own bundle for an agent of this fleet. Without one the agent's word counts for what is signed.
    ///
    /// # Errors
    /// When there is one that cannot be used.
    fn bundle(&self, keys: &[PublicKey], asked: FleetId) -> Result<Option<Bundle>, Problem>;
}

/// What comes next of an order.
pub(super) enum Step {
    /// It is known what it is for.
    Sign(Box<Unsigned>),
    /// It has ended, with these words.
    Said(Result<String, String>),
}

/// An order that only lacks its signatures.
pub(super) struct Unsigned {
    order: Order,
    subject: Subject,
    keys: Vec<AnySigner>,
}

/// The orders that are under way.
pub(super) struct Orders {
    client: Client,
    operator: Box<dyn Operator>,
    steps: FuturesUnordered<LocalBoxFuture<'static, Step>>,
}

impl Orders {
    pub(super) fn new(client: Client, operator: Box<dyn Operator>) -> Self {
        Self { client, operator, steps: FuturesUnordered::new() }
    }

    /// The next step of any order; none while there are no orders.
    pub(super) async fn next(&mut self) -> Option<Step> {
        self.steps.next().await
    }

    /// Asks the agent who vouches for the release that the order is for.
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

    /// Signs the order and hands it in.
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
    /// What is signed, and who vouches for it.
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
