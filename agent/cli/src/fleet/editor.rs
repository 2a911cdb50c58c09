//! What `admit`, `replace` and `restore` share: a locked fleet directory, an agent, and the machines that wait there.

use std::collections::BTreeSet;
use std::net::IpAddr;

use groundswell_api::calls::Call;
use groundswell_api::messages::AgentStatus;
use groundswell_api::network::Waiting;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::census::exchange;
use groundswell_release::fleet::{FleetDirectory, FleetLock};
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::joining::{BadToken, Request};
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::count;

use super::handover;
use crate::context::{Context, other_fleet};
use crate::daemon::Daemon;
use crate::members::Named;

pub(super) struct Editor {
    pub(super) daemon: Daemon,
    /// As it was at the start.
    pub(super) status: AgentStatus,
    pub(super) bundle: FleetBundle,
    pub(super) admitted: Admitted,
    /// Lost machines may know later censuses and releases.
    pub(super) may_be_behind: bool,
    directory: FleetDirectory,
    /// Only a change needs it.
    lock: Result<FleetLock, Problem>,
}

/// A machine that asks to be admitted.
#[derive(Clone)]
pub(super) struct Applicant {
    pub(super) request: Request,
    pub(super) from: Option<IpAddr>,
    pub(super) problem: Option<BadToken>,
}

impl Applicant {
    pub(super) fn named(&self) -> Named {
        Named { node: self.request.machine.node, name: Some(self.request.machine.name.clone()) }
    }
}

impl Editor {
    pub(super) fn of(context: &Context) -> Result<Self, CliError> {
        Self::open(context.directory.clone(), context.daemon()?)
    }

    pub(super) fn open(directory: FleetDirectory, daemon: Daemon) -> Result<Self, CliError> {
        let lock = directory.lock();
        let mut bundle = directory.read_bundle()?;
        let status = daemon.status()?;
        let refuse = |why, todo| Err(CliError::new(Code::Refused, "cannot use this agent", why, todo));
        if status.node.fleet != bundle.fleet() {
            return Err(other_fleet());
        }
        if status
            .membership
            .join
            .as_ref()
            .is_some_and(|join| join.guest || join.heard_by_member || join.refused.is_some())
        {
            return refuse(
                "it is not a member, so the members would not listen to it",
                "name a member with --agent",
            );
        }
        if status.node.policy > 0 {
            bundle = handover::newest(&daemon, bundle)?;
        }
        Ok(Self {
            admitted: Admitted::read(&directory)?,
            daemon,
            status,
            bundle,
            directory,
            may_be_behind: false,
            lock,
        })
    }

    pub(super) fn members(&self) -> Vec<Enrolment> {
        self.bundle.census().map(|census| census.enrolments()).unwrap_or_default()
    }

    pub(super) fn is_member(&self, node: &NodeId) -> bool {
        self.bundle.census().is_some_and(|census| census.member(node).is_some())
    }

    pub(super) fn named(&self, node: NodeId) -> Named {
        Named::of(node, &self.admitted)
    }

    /// By name. The agent is not trusted: every request is verified here.
    pub(super) fn applicants(&self) -> Result<Vec<Applicant>, CliError> {
        let waiting: Vec<Waiting> = self
            .daemon
            .call(self.status.node.node, Call::Waiting)
            .map_err(|error| CliError::of_call("cannot ask who waits", &error))?;
        let check = |Waiting { request, from }| {
            let request = Request::open(&request)
                .filter(|request| !request.invitation.guest && !self.is_member(&request.machine.node))?;
            let checked = request
                .check(self.bundle.fleet(), self.bundle.newest_policy(), unix_seconds())
                .and_then(|()| self.admitted.check(&request));
            Some(Applicant { request, from, problem: checked.err() })
        };
        let mut all: Vec<Applicant> = waiting.into_iter().filter_map(check).collect();
        // Some member may still list a machine with the token that it had before.
        all.sort_by_key(|one| (one.request.machine.node, one.problem.is_some()));
        all.dedup_by_key(|one| one.request.machine.node);
        all.sort_by(|one, other| one.request.machine.name.cmp(&other.request.machine.name));
        Ok(all)
    }

    /// Counts the machine against its token. Nothing is written before [`Self::change`].
    pub(super) fn use_token(&mut self, applicant: &Applicant) -> Result<(), Problem> {
        if let Some(why) = applicant.problem.or(self.admitted.check(&applicant.request).err()) {
            let todo = match why {
                BadToken::UsedUp => format!(
                    "nobody was admitted; its token is good for {} in all: admit fewer by name, or let the rest join with a new one from `swell fleet token`",
                    count(applicant.request.invitation.machines, "machine")
                ),
                _ => "nobody was admitted; let it join with a new token from `swell fleet token`".to_owned(),
            };
            return Err(Problem::refused(
                format!("cannot admit {}", applicant.named()),
                why.to_string(),
                todo,
            ));
        }
        self.admitted.add(&applicant.request);
        Ok(())
    }

    /// Signs the next census, writes it and hands it over.
    pub(super) fn change(
        &mut self,
        coming: &[Enrolment],
        leaving: &BTreeSet<NodeId>,
        keys: &[AnySigner],
    ) -> Result<(), CliError> {
        self.lock.as_ref().map_err(Problem::clone)?;
        let mut all = self.members();
        all.retain(|member| !leaving.contains(&member.node));
        all.extend_from_slice(coming);
        all.iter_mut().for_each(|one| self.admitted.fill_in_name(one));
        exchange(&mut self.bundle, &all, leaving, std::mem::take(&mut self.may_be_behind), keys)?;
        self.bundle.write(&self.directory.bundle_path())?;
        self.admitted.write(&self.directory)?;
        self.hand_over()
    }

    pub(super) fn hand_over(&self) -> Result<(), CliError> {
        handover::submit(&self.daemon, &self.bundle)
    }
}
