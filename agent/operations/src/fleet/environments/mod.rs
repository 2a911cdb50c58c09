//! Keeps environments apart when members change. The decisions are those of [`groundswell_application`].
//!
//! An environment is renamed in three steps, after each of which everything runs: its releases are signed for both names,
//! its machines get the new label, and the releases are confined to the new name.

pub mod confine;
mod inheritance;
mod reissue;
mod relabel;
mod reseal;

use groundswell_application::{CannotReissue, Fleet};
use groundswell_protocol::node::Status;
use groundswell_release::problem::Problem;

pub(super) use self::relabel::RelabelArgs;
use crate::catalog::{Agent, model};
use crate::daemon::Daemon;

const COMPONENTS_SHOWN: usize = 24;

/// What an agent knows of machines and applications at one moment.
pub(super) struct Survey<'a> {
    daemon: &'a Daemon,
    node: Status,
    model: Fleet,
}

impl<'a> Survey<'a> {
    pub(super) fn read(daemon: &'a Daemon) -> Result<Self, Problem> {
        Self::of(daemon, daemon.status()?.node)
    }

    fn of(daemon: &'a Daemon, node: Status) -> Result<Self, Problem> {
        // An agent that waits to be admitted has no documents to verify releases with.
        let model = if node.rollouts.is_empty() {
            Fleet::default()
        } else {
            model::read(Agent { daemon, node: &node })?
        };
        Ok(Self { daemon, node, model })
    }

    fn agent(&self) -> Agent<'_> {
        Agent { daemon: self.daemon, node: &self.node }
    }
}

fn refusal(what: &str, error: &CannotReissue) -> Problem {
    let todo = match error {
        CannotReissue::UnderWay(component) => {
            format!(
                "wait for it with `swell rollout wait {component}`, or abort it; then repeat this command"
            )
        }
        CannotReissue::Taken { .. } => {
            "choose a new name, or move the machines with --applications leave".to_owned()
        }
        CannotReissue::LosesHost { .. } => {
            "write the host for both names in its definition, and deploy that first".to_owned()
        }
        CannotReissue::Unused(_) => "see the components with `swell rollout list`".to_owned(),
        CannotReissue::TooManyEnvironments => "use zones or custom labels in place of some".to_owned(),
    };
    Problem::refused(what, error.to_string(), todo)
}
