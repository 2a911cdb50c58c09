//! The checks that every release passes before it is signed, in their order. Each has a file beside this one.

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::definition::schedule_warnings;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::losses::Loss;
use groundswell_release::problem::Problem;
use groundswell_release::release_set::ReleaseSet;

use super::{
    Origin, Publication, Terms, acceptance, admission, contact, environments, failover, homes, hosts,
    obstacles, ports, space, state,
};
use crate::catalog::predecessors::check_losses;
use crate::catalog::surroundings::{Surroundings, refuse_fatal};
use crate::catalog::{Agent, known_releases, newest_documents};
use crate::context::Context;
use crate::risks::Risk;

/// What the checks have let pass, but the operator must know.
pub(super) struct Findings {
    /// Each release has a list.
    pub(super) warnings: Vec<Vec<String>>,
    /// These would have been refusals without `--accept`.
    pub(super) risks: Vec<String>,
}

/// What the checks work with.
pub(super) struct Checker<'a> {
    pub(super) agent: Agent<'a>,
    pub(super) fleet: &'a FleetBundle,
    pub(super) context: &'a Context,
    pub(super) force: bool,
    pub(super) what: &'a str,
    origin: Origin,
    risks: Vec<String>,
}

impl Publication {
    /// Checks releases that were numbered by `status`, or by an earlier one.
    pub fn check(
        set: ReleaseSet,
        terms: Terms,
        fleet: &FleetBundle,
        status: &AgentStatus,
        context: &Context,
    ) -> Result<Self, Problem> {
        let daemon = context.daemon()?;
        let mut checker = Checker::new(&terms, fleet, Agent { daemon: &daemon, node: &status.node }, context);
        let findings = checker.check_set(&set, status)?;
        let measured = set.releases().iter().map(|release| checker.measure(release));
        let measured = measured.collect::<Result<_, _>>()?;

        let known = set.manifests().flat_map(|manifest| known_releases(&status.node, &manifest.component));
        let known = known.map(|(_, rollout)| rollout).collect();
        let fleet = fleet.clone();
        Ok(Self {
            set,
            terms,
            fleet,
            known,
            findings,
            measured,
            egress_permille: None,
            lacking: None,
            outcome: None,
        })
    }

    /// Checks it against the fleet as that is now.
    pub(crate) fn recheck(&mut self, context: &Context) -> Result<(), Problem> {
        let daemon = context.daemon()?;
        let status = daemon.live_status()?;
        self.refuse_overtaken(&status.node)?;
        self.fleet = newest_documents(self.fleet.clone(), &daemon)?;

        let agent = Agent { daemon: &daemon, node: &status.node };
        self.findings =
            Checker::new(&self.terms, &self.fleet, agent, context).check_set(&self.set, &status)?;
        Ok(())
    }
}

impl<'a> Checker<'a> {
    fn new(terms: &'a Terms, fleet: &'a FleetBundle, agent: Agent<'a>, context: &'a Context) -> Self {
        let Terms { origin, force, what } = terms;
        Self { agent, fleet, context, force: *force, what, origin: *origin, risks: Vec::new() }
    }

    /// Whether the fleet has had this content. A rollback that was saved and brought back says so itself.
    pub(super) fn is_repeated(&self, manifest: &Manifest) -> bool {
        self.origin == Origin::Repeated || manifest.rolls_back
    }

    /// Fails with `refusal`, unless the operator has accepted that risk.
    pub(super) fn require_consent(&mut self, risk: Risk, refusal: Problem) -> Result<(), Problem> {
        if !self.context.accepts(risk) {
            return Err(refusal);
        }
        if !self.risks.contains(&refusal.why) {
            self.risks.push(refusal.why);
        }
        Ok(())
    }

    fn check_set(&mut self, set: &ReleaseSet, status: &AgentStatus) -> Result<Findings, Problem> {
        // All other checks rest on what the agent knows.
        let mut audiences = Vec::from_iter(set.manifests().map(|manifest| &manifest.select));
        audiences.dedup();
        for audience in audiences {
            contact::check(audience, self)?;
        }

        let surroundings = Surroundings::new(self.fleet, Some(self.agent)).beside(set.path());
        let mut warnings = Vec::new();
        for release in set.releases() {
            warnings.push(self.check_release(release, status)?);
        }

        let mut of_set = Vec::new();
        if self.origin == Origin::New {
            ports::check(set, self)?;
        }
        of_set.extend(hosts::check(set, self)?);
        for manifest in set.manifests() {
            let mut found = environments::check(manifest, self)?;
            found.retain(|warning| !of_set.contains(warning));
            of_set.extend(found);
        }

        let needs = surroundings.check(set.manifests());
        of_set.extend(needs.iter().map(ToString::to_string));
        if self.origin == Origin::New {
            for (warnings, found) in warnings.iter_mut().zip(acceptance::check(set, self)?) {
                warnings.extend(found);
            }
            for release in set.releases() {
                let losses = check_losses(release, self.fleet, surroundings.holders(), self.what)?;
                if losses.contains(&Loss::Encryption) {
                    self.risks.push(Loss::Encryption.effect().to_owned());
                }
            }
            refuse_fatal(&needs, self.what, self.force)?;
        }

        if let Some(last) = warnings.last_mut() {
            last.extend(of_set);
        }
        Ok(Findings { warnings, risks: std::mem::take(&mut self.risks) })
    }

    /// Returns warnings, unless it refuses the release.
    fn check_release(
        &mut self,
        release: &ReleaseDirectory,
        status: &AgentStatus,
    ) -> Result<Vec<String>, Problem> {
        let manifest = release.manifest();
        admission::reject_twin(release, self.agent.node)?;

        let mut warnings = schedule_warnings(manifest);
        if self.origin == Origin::New {
            warnings.extend(admission::check(release, status, self)?);
            self.check_state(release)?;
        }
        warnings.extend(obstacles::warnings(self.agent.node, manifest));
        warnings.extend(failover::check(release, self)?);
        Ok(warnings)
    }

    fn check_state(&mut self, release: &ReleaseDirectory) -> Result<(), Problem> {
        let manifest = release.manifest();
        state::check_migration(release, self.what)?;
        if let Err(refusal) = homes::check(release, self.agent, self.what) {
            self.require_consent(Risk::LostData, refusal)?;
        }
        if let Err(refusal) = state::check_folders(manifest, self.agent, self.fleet, self.what) {
            self.require_consent(Risk::LostData, refusal)?;
        }
        state::check_built_release(manifest, self.agent, self.what)
    }

    /// Checks the error budget and the machines' free space. Returns warnings.
    fn measure(&self, release: &ReleaseDirectory) -> Result<Vec<String>, Problem> {
        let budget =
            obstacles::describe_error_budget(self.agent.node, release.manifest(), &self.context.names());
        let mut warnings = Vec::from_iter(budget);
        if self.origin == Origin::New {
            warnings.extend(space::check(release, self)?);
        }
        Ok(warnings)
    }
}
