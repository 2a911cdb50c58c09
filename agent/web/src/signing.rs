//! Signs operator commands for the page, in two steps.
//!
//! The first verifies the agent's claims against the operator's own bundle, and returns what would be signed with a ticket.
//! The second signs exactly that. A ticket works once and only this page shows it, so no other site can send a command.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::client::ClientError;
use groundswell_api::command::{self, CommandTarget, Operator};
use groundswell_api::messages::SubmitOutcome;
use groundswell_api::{approval, promotion};
use groundswell_explain::describe::describe_instruction;
use groundswell_explain::{approval_question, commands};
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::command::Instruction;
use groundswell_release::problem::Problem;
use serde::Deserialize;
use tokio::sync::{mpsc, oneshot};

use crate::feed::Feed;

const TICKETS_MAX: usize = 64;
const VALID_FOR: Duration = Duration::from_secs(600);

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
    /// `web 1.2.0`.
    pub(crate) name: String,
    pub(crate) effects: Vec<String>,
    pub(crate) instructions: Vec<Instruction>,
    /// For an approval all parts of the bundle, otherwise one rollout.
    pub(crate) targets: Vec<CommandTarget>,
    pub(crate) policy: u32,
    pub(crate) keys: Vec<PublicKey>,
}

enum Request {
    Propose(Order, RolloutId, oneshot::Sender<Result<Proposal, Problem>>),
    /// With the ticket and the note.
    Sign(String, String, oneshot::Sender<Result<RolloutId, Problem>>),
}

/// The server's end. Keys stay on the thread that runs the other end.
#[derive(Clone)]
pub struct Signing(mpsc::Sender<Request>);

impl Signing {
    /// The future answers requests until the server has ended.
    pub fn new(operator: impl Operator, feed: Arc<Feed>) -> (Self, impl Future<Output = ()>) {
        let (requests, mut requested) = mpsc::channel(8);
        let serve = async move {
            let mut open: VecDeque<(Proposal, Instant)> = VecDeque::new();
            // A failed send only means that the browser has gone.
            while let Some(request) = requested.recv().await {
                open.retain(|(_, made)| made.elapsed() < VALID_FOR);
                match request {
                    Request::Propose(order, rollout, answer) => {
                        let proposal = propose(&operator, &feed, order, rollout).await;
                        open.truncate(TICKETS_MAX - 1);
                        proposal.iter().for_each(|one| open.push_front((one.clone(), Instant::now())));
                        let _ = answer.send(proposal);
                    }
                    Request::Sign(ticket, note, answer) => {
                        let found = open
                            .iter()
                            .position(|(one, _)| one.ticket == ticket)
                            .and_then(|index| open.remove(index));
                        let _ = answer.send(match found {
                            Some((proposal, _)) => sign(&operator, &feed, &proposal, &note).await,
                            None => Err(refused("this form was sent already, or is older than ten minutes")),
                        });
                    }
                }
            }
        };
        (Self(requests), serve)
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, Problem>>) -> Request,
    ) -> Result<T, Problem> {
        let (answer, answered) = oneshot::channel();
        let _ = self.0.send(request(answer)).await;
        answered.await.unwrap_or_else(|_| Err(refused("`swell web` is ending")))
    }

    pub(crate) async fn propose(&self, order: Order, rollout: RolloutId) -> Result<Proposal, Problem> {
        self.ask(|answer| Request::Propose(order, rollout, answer)).await
    }

    pub(crate) async fn sign(&self, ticket: String, note: String) -> Result<RolloutId, Problem> {
        self.ask(|answer| Request::Sign(ticket, note, answer)).await
    }
}

fn refused(why: &str) -> Problem {
    Problem::refused("nothing was signed", why, "look at the rollout again")
}

fn of_agent(error: ClientError) -> Problem {
    Problem::refused(error.what, error.why, error.todo)
}

async fn propose(
    operator: &impl Operator,
    feed: &Feed,
    order: Order,
    id: RolloutId,
) -> Result<Proposal, Problem> {
    let client = feed.client();
    let status = client.status().await.map_err(of_agent)?.node;
    let live = status.rollouts.iter().find(|one| one.rollout == id && one.ending.is_none());
    let claimed = live.ok_or_else(|| refused("the rollout has ended"))?;
    let keys = operator.keys()?;
    let own = operator.bundle(&keys.iter().map(|key| key.public()).collect::<Vec<_>>(), status.fleet)?;
    let parts = if order == Order::Approve { approval::parts(&status, claimed)? } else { vec![claimed] };
    let mut targets = Vec::new();
    for part in &parts {
        targets.push(CommandTarget::look_up(&client, part, own.as_ref()).await.map_err(of_agent)?);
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
            (promotion::instructions(&status, rollout, open), vec![commands::promote(&status, rollout, open)])
        }
        Order::Approve => {
            let ring = approval::choose_ring(claimed, &parts, None)?;
            (vec![approval::instruction(ring)], approval_question(&status, id, ring))
        }
    };
    let (policy, signers) = targets[0].signers(&keys)?;
    let name = format!("{} {}", claimed.component, claimed.version);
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
    let status = client.status().await.map_err(of_agent)?.node;
    if !status.rollouts.iter().any(|one| one.rollout == proposal.rollout && one.ending.is_none()) {
        return Err(refused("the rollout has ended meanwhile"));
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
        is_new |= client.submit(fact).await.map_err(of_agent)? == SubmitOutcome::Accepted;
    }
    for instruction in &proposal.instructions {
        tracing::info!(note, "Signed for {}: {}.", proposal.name, describe_instruction(*instruction));
    }
    feed.expire().await;
    let why = "the fleet has it already, or a later one by another operator";
    is_new
        .then_some(proposal.rollout)
        .ok_or_else(|| Problem::refused("the command changed nothing", why, "look at the rollout again"))
}
