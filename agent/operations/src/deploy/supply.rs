//! Gives the fleet the files of a release that it has already, if machines are still without them.
//!
//! All that had those files may be gone. So a deployment of the same files uploads what its agent lacks of them.

use std::collections::BTreeSet;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{BehindReason, RolloutId};
use groundswell_protocol::node::Status;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::build::ScratchTree;
use groundswell_release::problem::Problem;
use groundswell_release::publish::supply;
use groundswell_units::formatting::bytes;

use super::session::Session;
use crate::catalog::{archive, title_of};

/// The files of an unchanged component, and the rollouts that may need them.
pub(super) struct Supply {
    rollouts: Vec<RolloutId>,
    trees: Vec<ScratchTree>,
}

impl Supply {
    pub(super) fn of(
        node: &Status,
        component: &ComponentName,
        audience: &Select,
        trees: Vec<ScratchTree>,
    ) -> Self {
        let present = audiences::present(node, component, audience).into_iter();
        let rollouts = present.filter(|rollout| is_awaited(node, rollout)).map(|rollout| rollout.rollout);
        Self { rollouts: rollouts.collect(), trees }
    }

    pub(super) fn upload(&self, session: &Session) -> Result<(), Problem> {
        let observer = &session.context.observer;
        for rollout in &self.rollouts {
            let Some(release) = archive::signed_release(*rollout, &session.daemon, &session.fleet)? else {
                continue;
            };
            let own: BTreeSet<Digest> =
                self.trees.iter().map(|tree| Digest(*tree.index.digest().as_bytes())).collect();
            // An encrypted release has other files than the project.
            if !release.manifest.trees().all(|tree| own.contains(&tree)) {
                continue;
            }
            let meter = observer.meter();
            let report = |done, total| meter.set_bytes("sending", done, Some(total));
            let out = session.new_tree();
            let sent = supply(&release.signed, &self.trees, &out, &mut session.context.daemon()?, &report)?;
            drop(meter);
            if sent > 0 {
                let title = title_of(&release.manifest);
                observer
                    .say(&format!("sent {} of {title} again, for the machines that lack it", bytes(sent)));
            }
        }
        Ok(())
    }
}

/// Whether a machine may be waiting for its files.
fn is_awaited(node: &Status, rollout: &RolloutStatus) -> bool {
    if rollout.ending.is_none() {
        let voters = rollout.votes.iter().filter(|vote| vote.state.is_some());
        return voters.count() < rollout.members as usize;
    }
    let mut lags = node.behind.iter().filter(|lag| lag.rollout == rollout.rollout);
    lags.any(|lag| matches!(lag.reason, BehindReason::UnderWay | BehindReason::Blocked))
}
