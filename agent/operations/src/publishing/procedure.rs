//! How the commands that publish differ: each has one [`Procedure`], which the shared path carries out.

use crate::following::{Naming, Until};

/// `swell deploy` and `swell component remove` have just built the release against this fleet, which has checked its
/// contents, losses and needs.
pub const DEPLOY: Procedure = Procedure {
    first_checks: Checks {
        admission: true,
        acceptance: Acceptance::ReportAllRefusals,
        boundaries: true,
        failover: true,
        ..NO_CHECKS
    },
    keys: KeyChoice::AllInPolicy,
    last_checks: NO_CHECKS,
    sends_fleet_documents: false,
    shows_upload: true,
    watches_known_releases: true,
    follows_until: Until::Wait,
    naming: Naming::InBundles,
};

/// `swell release publish` takes a signed release, whose builder may have known nothing of the fleet. It does not
/// follow the rollout.
pub const RELEASE: Procedure = Procedure {
    first_checks: Checks {
        admission: true,
        acceptance: Acceptance::ReportFirstRefusal,
        boundaries: true,
        failover: true,
        contents_and_losses: true,
        needs: Needs::RefuseFatal,
        reads_neighbours: true,
        ..NO_CHECKS
    },
    keys: KeyChoice::AllInPolicy,
    last_checks: NO_CHECKS,
    sends_fleet_documents: false,
    shows_upload: true,
    watches_known_releases: false,
    follows_until: Until::Wait,
    naming: Naming::InBundles,
};

/// `swell config publish`, and `--publish` on any change of settings, build against the fleet as `swell deploy` does.
pub const SETTINGS: Procedure = Procedure {
    first_checks: NO_CHECKS,
    keys: KeyChoice::UpToThreshold,
    last_checks: Checks { admission: true, ..NO_CHECKS },
    sends_fleet_documents: false,
    shows_upload: false,
    watches_known_releases: true,
    follows_until: Until::End,
    naming: Naming::InBundles,
};

/// `swell rollback` repeats a release that the fleet has had, and lists obstacles in its review. It does not follow the
/// rollout.
pub const ROLLBACK: Procedure = Procedure {
    first_checks: Checks { needs: Needs::Warn, boundaries: true, failover: true, ..NO_CHECKS },
    keys: KeyChoice::AllInPolicy,
    // The prompts may have taken long, and two releases of one sequence stop each other.
    last_checks: Checks { overtaken: true, ..NO_CHECKS },
    sends_fleet_documents: true,
    shows_upload: false,
    watches_known_releases: true,
    follows_until: Until::Wait,
    naming: Naming::InBundles,
};

/// `swell fleet confine`, and `enrol` when it renames an environment, repeat what the machines run already.
pub const REISSUE: Procedure = Procedure {
    first_checks: NO_CHECKS,
    last_checks: NO_CHECKS,
    sends_fleet_documents: false,
    naming: Naming::Always,
    ..ROLLBACK
};

/// What one command does at each step of the path.
pub struct Procedure {
    /// These run before anything is signed.
    pub(super) first_checks: Checks,
    pub(super) keys: KeyChoice,
    /// These run right before the upload, on a fresh status.
    pub(super) last_checks: Checks,
    /// The agent first gets the policies, census and inventory that it lacks.
    pub(super) sends_fleet_documents: bool,
    pub(super) shows_upload: bool,
    /// The watch for a twin also covers releases that the agent had already.
    pub(super) watches_known_releases: bool,
    pub(super) follows_until: Until,
    pub(super) naming: Naming,
}

/// Which checks run at one step.
#[derive(PartialEq, Eq)]
pub(super) struct Checks {
    /// No release may have arrived since this one was numbered.
    pub(super) overtaken: bool,
    /// The agent and the fleet's rules must admit the release: see `admission.rs`.
    pub(super) admission: bool,
    pub(super) acceptance: Acceptance,
    /// No host may be another component's, no environments may merge, and ports must be closed as they are meant to be:
    /// see `hosts.rs`, `environments.rs` and `ports.rs`.
    pub(super) boundaries: bool,
    /// Machines must be able to carry a failover out, and none may end unnoticed: see `failover.rs`.
    pub(super) failover: bool,
    /// The release may hold no private key, and take nothing away unless its builder asked for that.
    pub(super) contents_and_losses: bool,
    pub(super) needs: Needs,
    /// The checks of losses and needs also see the release directories beside this one.
    pub(super) reads_neighbours: bool,
}

pub(super) const NO_CHECKS: Checks = Checks {
    overtaken: false,
    admission: false,
    acceptance: Acceptance::Skip,
    boundaries: false,
    failover: false,
    contents_and_losses: false,
    needs: Needs::Skip,
    reads_neighbours: false,
};

/// Whether machines are asked if they would take the release, and how many refused parts of a bundle an error names.
#[derive(PartialEq, Eq)]
pub(super) enum Acceptance {
    Skip,
    ReportFirstRefusal,
    ReportAllRefusals,
}

/// What comes of needs and requirements that the fleet does not meet.
#[derive(PartialEq, Eq)]
pub(super) enum Needs {
    Skip,
    Warn,
    /// A release that could never complete is refused. The other findings are warnings.
    RefuseFatal,
}

/// Which release keys of the fleet directory sign, if the command line names none.
pub(super) enum KeyChoice {
    AllInPolicy,
    /// As many sign as the policy asks for, and fewer are an error.
    UpToThreshold,
}
