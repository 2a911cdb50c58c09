//! Signs operator commands for the page, in two steps.
//!
//! The first verifies the agent's claims against the operator's own bundle, and returns what would be signed with a ticket.
//! The second signs exactly that. A ticket works once and only this page shows it, so no other site can send a command.

use std::sync::Arc;

use groundswell_api::client::ClientError;
use groundswell_api::command::{self, CommandTarget, Operator};
use groundswell_api::messages::SubmitOutcome;
use groundswell_api::{approval, promotion};
use groundswell_explain::describe::{describe_instruction, release_name};
use groundswell_explain::{approval_question, commands};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::problem::Problem;
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use crate::feed::Feed;
use crate::tickets::Tickets;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Order {
    Pause,
    Resume,
    Approve,
    Promote,
    Abort,
}

impl Order {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Pause => "Pause",
            Self::Resume => "Resume",
            Self::Approve => "Approve",
            Self::Promote => "Promote",
            Self::Abort => "Abort",
        }
    }
}

/// What would be signed.
#[derive(Clone, Debug)]
pub(crate) struct Proposal {
    pub(crate) ticket: String,
    pub(crate) order: Order,
    pub(crate) rollout: RolloutId,
    /// The release's name, as in `web 1.2.0`.
    pub(crate) name: String,
    pub(crate) effects: Vec<String>,
    pub(crate) instructions: Vec<Instruction>,
    /// What is signed for: all parts of the bundle for an approval, otherwise one rollout.
    pub(crate) targets: Vec<CommandTarget>,
    pub(crate) policy: u32,
    pub(crate) keys: Vec<PublicKey>,
}

enum Request {
    Propose { order: Order, rollout: RolloutId, answer: oneshot::Sender<Result<Proposal, Problem>> },
    Sign { ticket: String, note: String, answer: oneshot::Sender<Result<RolloutId, Problem>> },
}

/// The server's end. Keys stay on the thread that runs the other end.
#[derive(Clone)]
pub struct Signing(mpsc::Sender<Request>);

impl Signing {
    /// Returns the server's end, and a future that answers its requests until the server has ended.
    pub fn new(operator: impl Operator, feed: Arc<Feed>) -> (Self, impl Future<Output = ()>) {
        let (sender, requests) = mpsc::channel(8);
        (Self(sender), answer_requests(requests, operator, feed))
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, Problem>>) -> Request,
    ) -> Result<T, Problem> {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.send(request(answer)).await;
        answered.await.unwrap_or_else(|_| Err(refused("`swell web` is shutting down")))
    }

    pub(crate) async fn propose(&self, order: Order, rollout: RolloutId) -> Result<Proposal, Problem> {
        self.ask(|answer| Request::Propose { order, rollout, answer }).await
    }

    pub(crate) async fn sign(&self, ticket: String, note: String) -> Result<RolloutId, Problem> {
        self.ask(|answer| Request::Sign { ticket, note, answer }).await
    }
}

async fn answer_requests(mut requests: mpsc::Receiver<Request>, operator: impl Operator, feed: Arc<Feed>) {
    let mut tickets = Tickets::new();
    // A failed send only means that the browser has gone.
    while let Some(request) = requests.recv().await {
        match request {
            Request::Propose { order, rollout, answer } => {
                let result = propose(&operator, &feed, order, rollout).await;
                if let Ok(proposal) = &result {
                    tickets.insert(proposal.ticket.clone(), proposal.clone());
                }
                let _ = answer.send(result);
            }
            Request::Sign { ticket, note, answer } => {
                let result = match tickets.redeem(&ticket) {
                    Some(proposal) => sign(&operator, &feed, &proposal, &note).await,
                    None => Err(refused("this form was sent already, or is older than ten minutes")),
                };
                let _ = answer.send(result);
            }
        }
    }
}

fn refused(why: &str) -> Problem {
    Problem::refused("nothing was signed", why, "look at the rollout again")
}

fn agent_problem(error: ClientError) -> Problem {
    Problem::refused(error.what, error.why, error.todo)
}

async fn propose(
    operator: &impl Operator,
    feed: &Feed,
    order: Order,
    id: RolloutId,
) -> Result<Proposal, Problem> {
    let client = feed.client();
    let mut status = client.status().await.map_err(agent_problem)?.node;
    client.add_votes(&mut status, |rollout| rollout.rollout == id).await;
    let live = status.rollouts.iter().find(|rollout| rollout.rollout == id && rollout.ending.is_none());
    let claimed = live.ok_or_else(|| refused("the rollout has finished"))?;
    let keys = operator.keys()?;
    let local_bundle =
        operator.bundle(&keys.iter().map(|key| key.public()).collect::<Vec<_>>(), status.fleet)?;
    let parts = if order == Order::Approve { approval::parts(&status, claimed)? } else { vec![claimed] };
    let mut targets = Vec::new();
    for part in &parts {
        targets
            .push(CommandTarget::look_up(&client, part, local_bundle.as_ref()).await.map_err(agent_problem)?);
    }

    let rollout = &targets[0].rollout;
    let (instructions, effects) = match order {
        Order::Pause => (vec![command::pause(rollout)], vec![commands::PAUSE.to_owned()]),
        Order::Resume => (vec![command::resume(rollout)], vec![commands::RESUME.to_owned()]),
        Order::Abort => {
            (vec![Instruction::Stop], vec![commands::abort(rollout), "it cannot be undone".to_owned()])
        }
        Order::Promote => {
            let open = promotion::next_step(&status, rollout)?;
            (promotion::instructions(rollout, open), vec![commands::promote(&status, rollout, open)])
        }
        Order::Approve => {
            let ring = approval::choose_ring(claimed, &parts, None)?;
            (vec![approval::instruction(ring)], approval_question(&status, id, ring))
        }
    };

    let (policy, signers) = targets[0].signers(&keys)?;
    let name = release_name(claimed);
    let keys = signers.iter().map(|key| key.public()).collect();
    Ok(Proposal {
        ticket: crate::random_token(),
        order,
        rollout: id,
        name,
        effects,
        instructions,
        targets,
        policy,
        keys,
    })
}

async fn sign(
    operator: &impl Operator,
    feed: &Feed,
    proposal: &Proposal,
    note: &str,
) -> Result<RolloutId, Problem> {
    let client = feed.client();
    let status = client.status().await.map_err(agent_problem)?.node;
    if !status.rollouts.iter().any(|rollout| rollout.rollout == proposal.rollout && rollout.ending.is_none())
    {
        return Err(refused("the rollout has finished meanwhile"));
    }
    // All are signed before any is sent, so that a missing key approves no part.
    let keys = operator.keys()?;
    let mut facts = Vec::new();
    for target in &proposal.targets {
        let (policy, signers) = target.signers(&keys)?;
        for instruction in &proposal.instructions {
            facts.push(target.sign(*instruction, note, policy, &signers)?);
        }
    }

    let mut is_new = false;
    for fact in &facts {
        is_new |= client.submit(fact).await.map_err(agent_problem)? == SubmitOutcome::Accepted;
    }
    for instruction in &proposal.instructions {
        tracing::info!(note, "Signed for {}: {}.", proposal.name, describe_instruction(*instruction));
    }
    feed.expire().await;
    if !is_new {
        let why = "the fleet has it already, or a later one by another operator";
        return Err(Problem::refused("the command changed nothing", why, "look at the rollout again"));
    }
    Ok(proposal.rollout)
}
