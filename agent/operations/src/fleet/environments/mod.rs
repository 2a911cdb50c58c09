//! Keeps environments apart when members change. The decisions are those of [`groundswell_application`].
//!
//! An environment is renamed in three steps, after each of which everything runs: its releases are signed for both names,
//! its machines get the new label, and the releases are confined to the new name.

pub mod confine;
mod inheritance;
mod reissue;
pub mod relabel;
mod reseal;

use groundswell_application::{CannotReissue, Fleet};
use groundswell_explain::Wording;
use groundswell_protocol::node::Status;
use groundswell_release::problem::Problem;

use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::daemon::Daemon;

const COMPONENTS_SHOWN: usize = 24;

/// What an agent knows of machines and applications at one moment.
pub struct Survey {
    pub(super) node: Status,
    pub(super) model: Fleet,
    pub(super) wording: Wording,
}

impl Survey {
    pub(super) fn read(daemon: &Daemon, context: &Context) -> Result<Self, Problem> {
        Self::of(daemon, daemon.status()?.node, context)
    }

    pub(super) fn of(daemon: &Daemon, node: Status, context: &Context) -> Result<Self, Problem> {
        // An agent that waits to be admitted has no documents to verify releases with.
        let model = if node.rollouts.is_empty() {
            Fleet::default()
        } else {
            model::read(Agent { daemon, node: &node })?
        };
        Ok(Self { wording: context.wording(&node), node, model })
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
