//! Edits the census for `admit`, `replace` and `restore`: lists the machines that wait at an agent, and signs changes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use groundswell_api::calls::request;
use groundswell_api::messages::AgentStatus;
use groundswell_api::network::Waiting;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::joining::{BadToken, Request};
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::count;

use super::documents::Documents;
use super::member_list::{self, Changes, NextList, members_of};
use super::store::Store;
use super::{departures, handover};
use crate::context::{Context, other_fleet};
use crate::daemon::Daemon;
use crate::members::Machine;

/// A fleet directory with its newest documents, and the agent that gets each change.
pub struct Editor {
    pub daemon: Daemon,
    /// The agent's status as it was at the start.
    pub status: AgentStatus,
    pub bundle: FleetBundle,
    /// The directory's record of machines' names, and of the tokens that they have used.
    pub admitted: Admitted,
    /// Whether lost machines may know later censuses and releases.
    pub may_be_behind: bool,
    store: Store,
}

/// A machine that asks to be admitted.
#[derive(Clone)]
pub struct Applicant {
    pub request: Request,
    pub from: Option<IpAddr>,
    /// Why its token does not admit it.
    pub problem: Option<BadToken>,
}

impl Applicant {
    pub fn named(&self) -> Machine {
        Machine { node: self.request.machine.node, name: Some(self.request.machine.name.clone()) }
    }

    /// Counts the machine against its token.
    pub(crate) fn use_token(&self, admitted: &mut Admitted) -> Result<(), Problem> {
        if let Some(why) = self.problem.or(admitted.check(&self.request).err()) {
            let todo = match why {
                BadToken::UsedUp => format!(
                    "nobody was admitted; its token is good for {} in all: admit fewer by name, or let the rest join with a new one from `swell fleet token`",
                    count(self.request.invitation.machines, "machine")
                ),
                _ => "nobody was admitted; let it join with a new token from `swell fleet token`".to_owned(),
            };
            return Err(Problem::refused(format!("cannot admit {}", self.named()), why.to_string(), todo));
        }
        admitted.add(&self.request);
        Ok(())
    }
}

impl Editor {
    /// What a backup has `saved` counts as if the directory had it, and is written with the first change.
    pub fn connect(saved: Option<&Documents>, context: &Context) -> Result<Self, Problem> {
        let editor = Self::open(&context.directory, saved, context.daemon()?)?;
        // Each change hands over what was signed without an agent too.
        departures::check(&editor.daemon, &editor.bundle, context)?;
        Ok(editor)
    }

    pub fn open(
        directory: &FleetDirectory,
        saved: Option<&Documents>,
        daemon: Daemon,
    ) -> Result<Self, Problem> {
        let store = Store::read(directory)?;
        let Documents { mut bundle, names: admitted } = match saved {
            Some(saved) => saved.added_to(directory)?,
            None => Documents { bundle: store.bundle.clone(), names: Admitted::read(directory)? },
        };
        let status = daemon.status()?;
        if status.node.fleet != bundle.fleet() {
            return Err(other_fleet());
        }
        if let Some(join) = &status.membership.join
            && (join.guest || join.heard_by_member || join.refused.is_some())
        {
            return Err(Problem::refused(
                "cannot use this agent",
                "it is not a member, so the members would not listen to it",
                "name a member with --agent",
            ));
        }
        if status.node.policy > 0 {
            bundle = handover::newest(Some(&daemon), bundle)?;
        }
        Ok(Self { admitted, daemon, status, bundle, may_be_behind: false, store })
    }

    /// Keeps other commands out of the directory until the editing ends. Fails if one has changed it since it was read.
    pub fn lock(&mut self) -> Result<(), Problem> {
        self.store.lock()
    }

    /// Ends the editing, which frees the directory's lock.
    pub(crate) fn into_daemon(self) -> Daemon {
        self.daemon
    }

    pub fn members(&self) -> Vec<Enrolment> {
        members_of(&self.bundle)
    }

    pub fn is_member(&self, node: &NodeId) -> bool {
        self.bundle.census().is_some_and(|census| census.member(node).is_some())
    }

    /// Returns the id of the agent that this command talks to.
    pub fn agent(&self) -> NodeId {
        self.status.node.node
    }

    pub fn is_agent_a_member(&self) -> bool {
        self.is_member(&self.agent())
    }

    /// Returns whether the agent had a policy at the start. One that waits to be admitted has none.
    pub fn agent_has_documents(&self) -> bool {
        self.status.node.policy > 0
    }

    pub fn named(&self, node: NodeId) -> Machine {
        Machine::of(node, &self.admitted)
    }

    /// Returns the machines that wait, sorted by name.
    pub fn applicants(&self) -> Result<Vec<Applicant>, Problem> {
        let waiting: Vec<Waiting> = self
            .daemon
            .ask(self.agent(), &request::AllJoinRequests)
            .map_err(|error| error.to_problem("cannot list the waiting machines"))?;
        let mut applicants: Vec<Applicant> =
            waiting.iter().filter_map(|waiting| self.verify(waiting)).collect();

        // Some member may still list a machine with the token that it had before.
        applicants.sort_by_key(|applicant| (applicant.request.machine.node, applicant.problem.is_some()));
        applicants.dedup_by_key(|applicant| applicant.request.machine.node);
        applicants
            .sort_by(|applicant, other| applicant.request.machine.name.cmp(&other.request.machine.name));
        Ok(applicants)
    }

    /// Verifies a request, since the agent is not trusted. Returns `None` if it is invalid, a guest's or a member's.
    fn verify(&self, waiting: &Waiting) -> Option<Applicant> {
        let request = Request::open(&waiting.request)?;
        if request.invitation.guest || self.is_member(&request.machine.node) {
            return None;
        }
        let checked = request
            .check(self.bundle.fleet(), self.bundle.newest_policy(), unix_seconds())
            .and_then(|()| self.admitted.check(&request));
        Some(Applicant { request, from: waiting.from, problem: checked.err() })
    }

    /// Plans the next census, and applies it. `coming` has the entries that are new or changed.
    pub fn change(
        &mut self,
        coming: &[Enrolment],
        leaving: &BTreeSet<NodeId>,
        keys: &[AnySigner],
    ) -> Result<(), Problem> {
        let changes = Changes { coming: coming.to_vec(), leaving: leaving.clone(), needs_agent: None };
        self.apply(&member_list::plan(&self.bundle, &self.admitted, &changes)?, keys)
    }

    /// Signs the next census, writes it and hands it over.
    pub fn apply(&mut self, next: &NextList, keys: &[AnySigner]) -> Result<(), Problem> {
        self.lock()?;
        let may_be_behind = std::mem::take(&mut self.may_be_behind);
        self.bundle = next.sign(&self.bundle, may_be_behind, keys)?;
        self.store.commit(&self.bundle, &self.admitted, Some(&self.daemon))
    }

    pub(crate) fn hand_over(&self) -> Result<(), Problem> {
        handover::submit(&self.daemon, &self.bundle)
    }
}
