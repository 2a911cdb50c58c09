//! Runs the checks that a command's procedure asks for, always in the same order.

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::node::Status;
use groundswell_release::contents;
use groundswell_release::definition::schedule_warnings;
use groundswell_release::problem::Problem;

use super::procedure::{Acceptance, Checks, Needs};
use super::{Publication, acceptance, admission, environments, failover, homes, hosts, ports, space, state};
use crate::catalog::Agent;
use crate::catalog::audience::is_overtaken;
use crate::catalog::predecessors::check_losses;
use crate::catalog::released_files::Holders;
use crate::catalog::surroundings::{Surroundings, refuse_fatal};
use crate::daemon::Daemon;
use crate::risks::Risk;

impl Publication<'_> {
    /// Fails if a check refuses a release, and otherwise adds to the warnings.
    pub(super) fn run_checks(
        &mut self,
        checks: &Checks,
        daemon: &Daemon,
        status: &AgentStatus,
    ) -> Result<(), Problem> {
        let agent = Agent { daemon, node: &status.node };
        if checks.overtaken {
            self.refuse_overtaken(agent.node)?;
        }
        for (release, warnings) in self.set.releases().iter().zip(&mut self.warnings) {
            let mut found = schedule_warnings(release.manifest());
            // A command may run its checks a second time, after signing.
            found.retain(|warning| !warnings.contains(warning));
            warnings.extend(found);
        }
        if checks.admission {
            for (release, warnings) in self.set.releases().iter().zip(&mut self.warnings) {
                warnings.extend(admission::check(release, status, self.publisher)?);
                state::check_migration(release, self.what)?;
                if !self.publisher.context.accepts(Risk::LostData) {
                    homes::check(release, agent, self.what)?;
                    state::check_folders(release.manifest(), agent, self.publisher.fleet, self.what)?;
                }
            }
        }
        if checks.contents_and_losses {
            for manifest in self.set.manifests() {
                state::check_built_release(manifest, agent, self.what)?;
            }
        }
        if checks.failover {
            for (release, warnings) in self.set.releases().iter().zip(&mut self.warnings) {
                warnings.extend(failover::check(release, agent, self.publisher, self.what)?);
            }
        }
        if checks.boundaries
            && let Some(last) = self.warnings.last_mut()
        {
            ports::check(&self.set, agent, self.publisher, self.what)?;
            last.extend(hosts::check(&self.set, agent, self.publisher, self.what)?);
            for manifest in self.set.manifests() {
                let mut found = environments::check(manifest, agent, self.publisher.context, self.what)?;
                found.retain(|warning| !last.contains(warning));
                last.extend(found);
            }
        }

        let mut surroundings = Surroundings::new(self.publisher.fleet, Some(agent));
        if checks.reads_neighbours {
            surroundings = surroundings.beside(self.set.path());
        }
        self.check_effect_on_machines(checks, agent, surroundings.holders())?;
        self.check_needs(&checks.needs, &surroundings)
    }

    fn refuse_overtaken(&self, node: &Status) -> Result<(), Problem> {
        if self.set.releases().iter().any(|release| is_overtaken(node, release.rollout(), release.manifest()))
        {
            let why = "another release arrived meanwhile";
            let todo = "see `swell rollout list`, then try again";
            return Err(Problem::refused(self.what, why, todo));
        }
        Ok(())
    }

    /// Checks whether machines would take each release, what it would bring them, and what they would lose.
    fn check_effect_on_machines(
        &mut self,
        checks: &Checks,
        agent: Agent<'_>,
        holders: Holders<'_>,
    ) -> Result<(), Problem> {
        let mut refusals = Vec::new();
        for (release, warnings) in self.set.releases().iter().zip(&mut self.warnings) {
            if checks.acceptance != Acceptance::Skip {
                match acceptance::check(release.manifest(), agent, self.publisher, self.what) {
                    Ok(found) => warnings.extend(found),
                    Err(refusal) if checks.acceptance == Acceptance::ReportAllRefusals => {
                        refusals.push(refusal);
                    }
                    Err(refusal) => return Err(refusal),
                }
                warnings.extend(space::check(release, agent, self.publisher, self.what)?);
            }
            if checks.contents_and_losses {
                contents::check_built(release)?;
                check_losses(release, self.publisher.fleet, holders, self.what)?;
            }
        }

        let Some(first) = refusals.first() else { return Ok(()) };
        let reasons: Vec<&str> = refusals.iter().map(|refusal| refusal.why.as_str()).collect();
        Err(Problem { why: reasons.join("\n  "), ..first.clone() })
    }

    fn check_needs(&mut self, needs: &Needs, surroundings: &Surroundings<'_>) -> Result<(), Problem> {
        if *needs == Needs::Skip {
            return Ok(());
        }
        let findings = surroundings.check(self.set.manifests());
        if *needs == Needs::RefuseFatal {
            refuse_fatal(&findings, self.what, self.publisher.force)?;
        }
        if let Some(last) = self.warnings.last_mut() {
            last.extend(findings.iter().map(ToString::to_string));
        }
        Ok(())
    }
}
