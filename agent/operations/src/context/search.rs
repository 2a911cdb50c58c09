//! Tries the agents that a command may use, until a member of the fleet answers.
//!
//! Only addresses that the operator has written are tried. What the fleet knows of its machines never becomes one.

use std::time::{Duration, Instant};

use groundswell_api::Client;
use groundswell_api::messages::AgentStatus;
use groundswell_api::runtime::single_threaded;
use groundswell_api::silence::is_alone;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{Signing, Status};
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::observer::Observer;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_units::clock::unix_seconds;

use super::reached::Reached;
use crate::remote::{Address, Login};

/// How long an agent may take for its status while there are others to try.
const ANSWER_WITHIN: Duration = Duration::from_secs(4);
/// A failure that takes less costs nothing, so that agent keeps its place, and is used again as soon as it is back.
const STALLED_AFTER: Duration = Duration::from_secs(1);

/// Returns the error for an agent that does not go with the fleet directory.
pub(crate) fn other_fleet() -> Problem {
    let why = "it belongs to another fleet than the fleet directory";
    let todo = "name another --agent or --dir; $SWELL_SOCKET and $SWELL_AGENT choose an agent too";
    Problem::refused("cannot use this agent", why, todo)
}

/// The agents that a command may use.
#[derive(Clone, Debug)]
pub(super) struct Search {
    /// What the chosen agent stands for: at least one address, in the operator's order.
    pub(super) named: Vec<Address>,
    /// Whether members that were reached before may stand in for those.
    pub(super) takes_reached: bool,
    /// Whether a lone address must be a member's too. Otherwise the command decides what it can do with that agent.
    pub(super) needs_member: bool,
    /// Whether ssh must leave the terminal alone.
    pub(super) is_silent: bool,
    pub(super) directory: FleetDirectory,
}

pub(super) struct Found {
    pub(super) address: Address,
    pub(super) client: Client,
}

impl Search {
    /// Connects to the first agent that will do. If there is none, the error is that of the first named one.
    pub(super) fn run(&self, observer: &dyn Observer) -> Result<Found, Problem> {
        let mut reached = Reached::read(self.directory.path());
        let first = &self.named[0];
        if self.named.len() == 1 && !self.needs_member {
            let client = first.connect(self.login(false))?;
            self.learn(first, &client, &mut reached);
            return Ok(Found { address: first.clone(), client });
        }

        let bundle = self.bundle()?;
        let candidates = self.candidates(&reached, bundle.as_ref(), unix_seconds());
        let has_others = candidates.len() > 1;
        let mut unadmitted = None;
        let mut alone = None;
        let mut first_failure = None;
        let mut is_first_cut_short = false;
        for address in &candidates {
            // In a fleet of two, the other machine would else delay every command.
            if alone.is_some() && reached.is_postponed(address, unix_seconds()) {
                break;
            }
            let began = Instant::now();
            match self.attempt(address, has_others, bundle.as_ref(), &mut reached) {
                // `swell fleet admit` needs an agent that is in no fleet yet, but a member is better.
                Ok((found, status)) if status.members.is_empty() => {
                    if unadmitted.is_none() && self.named.contains(address) {
                        unadmitted = Some(found);
                    }
                }
                // It may be cut off, and then knows an old state of the fleet.
                Ok((found, status)) if has_others && is_alone(&status) => {
                    observer.note(&format!("{address} is linked to no other member"));
                    alone.get_or_insert(found);
                }
                Ok((found, _)) => return Ok(found),
                Err(problem) => {
                    let took = began.elapsed();
                    if has_others && problem.kind == ProblemKind::Unreachable && took >= STALLED_AFTER {
                        reached.stalled(address, unix_seconds());
                    }
                    if has_others {
                        observer.note(&format!("cannot use {address}: {}", problem.why));
                    }
                    if address == first {
                        is_first_cut_short = has_others && took >= ANSWER_WITHIN;
                        first_failure = Some(problem);
                    }
                }
            }
        }

        if let Some(found) = alone.or(unadmitted) {
            return Ok(found);
        }
        if is_first_cut_short {
            observer.note(&format!("no other agent answers, so {first} gets more time"));
            return Ok(self.attempt(first, false, bundle.as_ref(), &mut reached)?.0);
        }
        Err(first_failure.expect("BUG: the first named agent is a candidate"))
    }

    fn bundle(&self) -> Result<Option<FleetBundle>, Problem> {
        if !self.directory.bundle_path().exists() {
            return Ok(None);
        }
        self.directory.read_bundle().map(Some)
    }

    fn login(&self, has_others: bool) -> Login {
        Login { is_hurried: has_others, is_silent: self.is_silent }
    }

    /// Returns the addresses in the order of trying. Nobody logs in to a machine that has left the fleet.
    fn candidates(&self, reached: &Reached, bundle: Option<&FleetBundle>, now_s: u64) -> Vec<Address> {
        let mut candidates = self.named.clone();
        if self.takes_reached {
            for (address, node) in reached.members() {
                let is_named = self.named.iter().any(|named| named.absolute() == address.absolute());
                if !is_named && is_listed(bundle, &node) {
                    candidates.push(address);
                }
            }
        }
        candidates.sort_by_key(|address| reached.is_postponed(address, now_s));
        candidates
    }

    fn attempt(
        &self,
        address: &Address,
        has_others: bool,
        bundle: Option<&FleetBundle>,
        reached: &mut Reached,
    ) -> Result<(Found, Status), Problem> {
        let client = address.connect(self.login(has_others))?;
        let status = ask_for_status(&client, has_others)?.node;
        let member = listed_member(&status, bundle);
        reached.answered(address, member);

        check_member(&status, bundle)?;
        // The operator has vouched only for a named agent that the directory does not list.
        if member.is_none() && !self.named.contains(address) {
            return Err(no_member());
        }
        Ok((Found { address: address.clone(), client }, status))
    }

    /// Records a member that the operator has named, so that it can stand in later.
    fn learn(&self, address: &Address, client: &Client, reached: &mut Reached) {
        let Ok(Some(bundle)) = self.bundle() else { return };
        let is_known = reached.member_at(address).is_some_and(|node| is_listed(Some(&bundle), &node));
        if is_known || bundle.census().is_none() {
            return;
        }
        // The command reports it if the agent fails.
        if let Ok(status) = ask_for_status(client, true) {
            reached.answered(address, listed_member(&status.node, Some(&bundle)));
        }
    }
}

fn ask_for_status(client: &Client, is_hurried: bool) -> Result<AgentStatus, Problem> {
    single_threaded("talk to the agent")?.block_on(async {
        if !is_hurried {
            return Ok(client.status().await?);
        }
        let Ok(answer) = tokio::time::timeout(ANSWER_WITHIN, client.status()).await else {
            let why = format!("it has sent nothing for {} s", ANSWER_WITHIN.as_secs());
            return Err(Problem::unreachable("the agent does not answer", why, "look at the agent's log"));
        };
        Ok(answer?)
    })
}

fn is_listed(bundle: Option<&FleetBundle>, node: &NodeId) -> bool {
    bundle.and_then(FleetBundle::census).is_some_and(|census| census.member(node).is_some())
}

/// Returns the agent's machine, if both the agent and the fleet directory take it for a member.
fn listed_member(agent: &Status, bundle: Option<&FleetBundle>) -> Option<NodeId> {
    let is_member = !agent.members.is_empty() && check_member(agent, bundle).is_ok();
    (is_member && is_listed(bundle, &agent.node)).then_some(agent.node)
}

/// Fails if the agent is of another fleet, or was retired. One that waits to be admitted passes.
fn check_member(agent: &Status, bundle: Option<&FleetBundle>) -> Result<(), Problem> {
    if bundle.is_some_and(|bundle| bundle.fleet() != agent.fleet) {
        return Err(other_fleet());
    }
    if agent.members.is_empty() {
        return Ok(());
    }
    // A machine that was retired while it was cut off does not know that.
    let has_newer_list = bundle.and_then(FleetBundle::census).is_some_and(|own| own.version > agent.census);
    if agent.signing == Signing::NotEnrolled || (has_newer_list && !is_listed(bundle, &agent.node)) {
        return Err(no_member());
    }
    Ok(())
}

fn no_member() -> Problem {
    let why = "it is not a member of the fleet";
    Problem::refused("cannot use this agent", why, "`swell fleet show` lists the members")
}
