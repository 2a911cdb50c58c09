//! Signs the machines' names and own labels into the bundle.

use std::sync::Arc;

use groundswell_protocol::bounds::{LABELS_MAX, OWN_LABELS_MAX};
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::inventory::Inventory;
use groundswell_protocol::trust::policy::RoleName;

use crate::bundle::FleetBundle;
use crate::keys::{self, Signer};
use crate::problem::Problem;
use crate::restores::version_after_restore;
use crate::signers::choose_signers;

const WHAT: &str = "cannot sign the machines' names and labels";

/// Says why the fleet may hold inventories that the bundle lacks, and that the next one must supersede.
#[derive(Clone, Copy)]
pub(crate) struct UnseenInventories {
    /// The bundle comes from a backup.
    pub(crate) may_be_later: bool,
    /// A key that was removed may sign one.
    pub(crate) may_be_forged: bool,
}

/// Signs an inventory of `nodes`, or returns `None` if the bundle's will do. Of a node that is named twice, the last
/// counts.
pub(crate) fn sign_next<S: Signer>(
    bundle: &FleetBundle,
    nodes: &[Enrolment],
    unseen: UnseenInventories,
    signers: &[S],
) -> Result<Option<Fact>, Problem> {
    let policy = bundle.newest_policy();
    let before = bundle.inventory();
    let under_this_policy = before.filter(|(inventory, _)| inventory.policy == policy.version);
    let version = under_this_policy.map_or(0, |(inventory, _)| inventory.version).checked_add(1);
    let version = version.ok_or_else(|| {
        Problem::refused(
            WHAT,
            "its version numbers are used up",
            "replace the enrol key with `swell fleet rotate`",
        )
    })?;
    let version = if unseen.may_be_later { version_after_restore(version) } else { version };

    let machines = nodes.iter().map(|member| (member.node, member.description.clone())).collect();
    let next = Arc::new(Inventory::new(policy.version, version, &machines));
    let is_same = before.map_or(next.is_empty(), |(inventory, fact)| {
        inventory.says_the_same_as(&next) && fact.role_signed(policy.role(RoleName::Enrol))
    });
    if is_same && !unseen.may_be_forged {
        return Ok(None);
    }

    if !next.is_valid() {
        let why = format!(
            "a machine has at most {OWN_LABELS_MAX} own labels, and a fleet {LABELS_MAX} combinations of them in 4 MiB"
        );
        return Err(Problem::refused(
            WHAT,
            why,
            "take labels off with `swell fleet enrol MACHINE --labels KEY=`",
        ));
    }
    let chosen = choose_signers(policy, RoleName::Enrol, signers, WHAT)?;
    keys::sign_statement(bundle.fleet(), Statement::Inventory(next), &chosen).map(Some)
}
