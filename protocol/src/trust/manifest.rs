//! The signed document that announces a release.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use wincode::{SchemaRead, SchemaWrite};

pub use super::audience::Select;
use super::audience::{Labelled, names_in};
use super::builds::Builds;
use super::bundle::Bundle;
use super::census::{Census, Member};
use super::earlier_deltas::DeltaLink;
use super::lane::Lane;
use super::left_out::{LeftOut, MemberSet};
use super::names::{ComponentName, is_label, is_note};
use super::placement::Placement;
use super::plan::{BadPlan, Plan};
use crate::bounds::{DIRECT_FLEET_MAX, MANIFEST_LIST_MAX};
use crate::digest::Digest;
use crate::mutations::swappable;
use crate::time::{Span, UnixSeconds};
use crate::version::AgentVersion;

/// The digest of the manifest's body.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, SchemaRead, SchemaWrite, Serialize, Deserialize,
)]
pub struct RolloutId(pub Digest);

impl std::fmt::Debug for RolloutId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?}", self.0)
    }
}

impl std::fmt::Display for RolloutId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ComponentKind {
    Service,
    /// Files that something else runs.
    Application,
    AiModel,
    Config,
    /// The operating system or its kernel.
    #[serde(alias = "system")]
    Kernel,
    /// A fix for a vulnerability.
    SecurityPatch,
}

/// A binary patch from an earlier tree to this release's tree.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct DeltaOffer {
    pub from: Digest,
    pub blob: Digest,
    pub bytes: u64,
}

/// Another component that must be confirmed first.
#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Requirement {
    pub component: ComponentName,
    pub min_sequence: u64,
}

/// The order of a component's releases: epoch first, then sequence.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    SchemaRead,
    SchemaWrite,
    Serialize,
    Deserialize,
)]
pub struct ReleaseOrder {
    pub epoch: u32,
    /// Rises with every release of a component.
    pub sequence: u64,
}

impl ReleaseOrder {
    /// Whether this release makes `other` obsolete.
    pub(crate) fn supersedes(self, other: Self) -> bool {
        swappable!(supersedes());
        self > other
    }

    /// Whether this release may replace `running` (S2).
    pub(crate) fn is_upgrade_from(self, running: Self) -> bool {
        swappable!(is_upgrade_from());
        self > running
    }
}

#[derive(Clone, Debug, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
pub struct Manifest {
    pub component: ComponentName,
    pub kind: ComponentKind,
    /// A display name, such as `2.4.1`.
    pub version: String,
    pub order: ReleaseOrder,
    /// The policy whose release role signs it.
    pub policy: u32,
    /// The census that fixes the members and the jury.
    pub census: Digest,
    /// The tree: digest of its index.
    pub tree: Digest,
    /// Size of the index in bytes.
    pub index_bytes: u64,
    /// Size of all the tree's files in bytes.
    pub bytes: u64,
    /// Patches from earlier trees.
    pub deltas: Vec<DeltaOffer>,
    pub requires: Vec<Requirement>,
    pub select: Select,
    pub plan: Plan,
    /// Jurors open nothing after this moment on their clocks.
    pub expires: UnixSeconds,
    pub note: String,
    /// Minimum agent version; [`AgentVersion::FIRST`] by default.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "AgentVersion::is_first")]
    pub needs_agent: AgentVersion,
    /// Members of the census that take no part, because their agents are too old.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "LeftOut::is_empty")]
    pub left_out: LeftOut,
    /// The text of `component.toml`, so that a machine can refuse it before it fetches. The core does not read it.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<String>,
    /// The release brings an earlier version back: machines run the hooks for going back, and may restore its state.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rolls_back: bool,
    /// Components that its definition needs on the machine. It is not tried at the same time as they are.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uses: Vec<ComponentName>,
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bundle: Option<Bundle>,
    /// No machine switches before its definition's `migrate` hook has succeeded in that machine's ring.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub migrates: bool,
    /// It runs nothing, so a machine that has it counts as one without the component.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub removes: bool,
    /// Those of its members that were [devices](crate::device) when it was built, as indexes in its census.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "MemberSet::is_empty")]
    pub devices: MemberSet,
    /// Its census had more than [`DIRECT_FLEET_MAX`] always-on members when it was built. The census alone does not say
    /// which members are devices.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub large_fleet: bool,
    /// Once it is done, it replaces every earlier release of its component that could reach a ring beyond these, so that
    /// a later ring starts empty. An empty list says nothing.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub confines_to: Vec<String>,
    /// Exactly if its audience has own labels.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labelled: Option<Labelled>,
    /// `None` if its files are the same for all machines.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub builds: Option<Builds>,
    /// `None` if it runs on every machine of its audience.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<Arc<Placement>>,
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Changes::is_nothing")]
    pub changes: Changes,
    /// Those of its members that had clients when it was built, as indexes in its census. They go first in their ring.
    /// Empty if all had, or that was not known.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "MemberSet::is_empty")]
    pub with_clients: MemberSet,
    /// The deltas of earlier releases that lead to one of its trees, in chains.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_deltas: Vec<DeltaLink>,
    /// The digests of its large files that hardly compress. A machine that lacks such a file fetches it as one blob.
    #[wincode(skip)]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub whole_files: Vec<Digest>,
}

/// What a release may leave behind when a machine goes back from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, SchemaRead, SchemaWrite, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[wincode(tag_encoding = "u8")]
pub enum Changes {
    #[default]
    Nothing,
    /// Its program has data on the machine.
    ByItself,
    /// A migration or a hook runs for it, which may harm the old version too.
    ByHooks,
}

impl Changes {
    pub fn is_nothing(&self) -> bool {
        *self == Self::Nothing
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadManifest {
    #[error("component, version or note is empty, too long or holds control characters")]
    Text,
    /// A list is too long, or a requirement names the component itself.
    #[error(
        "at most 32 deltas, requirements and labels of each type, and 8 own labels; a component cannot require itself, and a release can only leave out members of its census"
    )]
    List,
    #[error("the plan is out of bounds: {0}")]
    Plan(#[from] BadPlan),
    #[error("a bundle has 2 to 32 parts, each of another component, and this release among them")]
    Bundle,
    #[error("a release has at most 8 builds, each for another platform")]
    Builds,
    #[error("a release has 1 to 10,000 replicas, and at most 32 labels or components in each rule for them")]
    Placement,
}

impl Manifest {
    /// Whether a switch to it is a reboot. Without a definition, `kernel` is only a label on files.
    pub fn reboots(&self) -> bool {
        self.kind == ComponentKind::Kernel && self.definition.is_some()
    }

    /// Whether it upgrades the distribution's packages, or only reboots. Neither can be undone.
    pub fn is_upgrade(&self) -> bool {
        self.component.is_os() && self.reboots()
    }

    pub fn confines(&self) -> bool {
        !self.confines_to.is_empty()
    }

    /// If such a rollback has a single wave, its probes alone judge it.
    pub fn is_urgent_rollback(&self) -> bool {
        self.rolls_back && !self.reboots() && self.plan.bake_s == 0
    }

    /// Whether its votes say what evidence they rest on, and jurors weigh that (S28). Nothing may hold a rollback for it.
    pub fn weighs_evidence(&self) -> bool {
        (self.plan.watch.is_some() || self.plan.later.is_some()) && !self.rolls_back
    }

    /// The longest that a machine watches it after its trial.
    pub fn watch_time(&self) -> Span {
        let watch = self.plan.watch.filter(|_| !self.rolls_back && !self.removes && !self.reboots());
        Span::seconds(watch.map_or(0, |watch| watch.for_s.into()))
    }

    /// Whether its watch may take machines back (S29). The version before may not suit what a migration or a hook has
    /// done, and an urgent release may have closed a hole in it.
    pub fn may_be_recalled(&self) -> bool {
        let is_urgent = self.kind == ComponentKind::SecurityPatch || self.plan.lane == Lane::Critical;
        self.plan.watch.is_some_and(|watch| watch.rolls_back)
            && self.watch_time() > Span(0)
            && !is_urgent
            && !self.migrates
            && self.changes != Changes::ByHooks
    }

    /// A rollback also removes the processes that were added since, and may bring settings or a certificate.
    pub fn fits_in_rollback(&self) -> bool {
        self.rolls_back || self.removes || self.kind == ComponentKind::Config
    }

    /// The members of its rollout. `census` is the one that it pins.
    pub fn members<'a>(&'a self, census: &'a Census) -> impl Iterator<Item = &'a Member> {
        let is_member = move |(index, one): &(usize, &Member)| {
            !self.left_out.contains(*index)
                && self.labelled.as_ref().is_none_or(|labelled| labelled.members.contains(*index))
                && self.placement.as_ref().is_none_or(|placement| placement.members.contains(*index))
                && self.select.contains(names_in(census, [one.zone, one.ring, one.class]))
        };
        census.members.iter().enumerate().filter(is_member).map(|(_, member)| member)
    }

    /// Fills [`Self::devices`] and [`Self::large_fleet`]. `census` is the one that it pins, joined with the inventory.
    #[must_use]
    pub fn for_fleet(mut self, census: &Census) -> Self {
        let devices = self.members(census).filter(|member| census.is_device(member));
        self.devices = devices.filter_map(|member| census.index_of(&member.node)).collect();
        self.large_fleet = census.always_on().nth(DIRECT_FLEET_MAX).is_some();
        if !self.devices.is_empty() {
            self.needs_agent = self.needs_agent.max(AgentVersion::V0_3);
        }
        self
    }

    /// Checks bounds only, not signatures or the documents that it refers to.
    pub fn check(&self) -> Result<(), BadManifest> {
        if !self.component.is_valid() || !is_label(&self.version) || !is_note(&self.note) {
            return Err(BadManifest::Text);
        }
        let requires_ok =
            self.requires.iter().all(|r| r.component.is_valid() && r.component != self.component);
        if self.deltas.len() > MANIFEST_LIST_MAX
            || self.requires.len() > MANIFEST_LIST_MAX
            || !self.select.is_valid()
            || self.select.labels.is_empty() != self.labelled.is_none()
            || self.labelled.as_ref().is_some_and(|labelled| !labelled.members.is_valid())
            || self.confines_to.len() > MANIFEST_LIST_MAX
            || !self.confines_to.iter().all(|ring| is_label(ring))
            || !requires_ok
            || self.uses.len() > MANIFEST_LIST_MAX
            || !self.uses.iter().all(ComponentName::is_valid)
            || !self.left_out.is_valid()
            || !self.devices.is_valid()
            || !self.with_clients.is_valid()
        {
            return Err(BadManifest::List);
        }
        if self.bundle.as_ref().is_some_and(|bundle| !bundle.is_valid_in(self)) {
            return Err(BadManifest::Bundle);
        }
        if self.builds.as_ref().is_some_and(|builds| !builds.is_valid()) {
            return Err(BadManifest::Builds);
        }
        if self.placement.as_ref().is_some_and(|placement| !placement.is_valid()) {
            return Err(BadManifest::Placement);
        }
        self.plan.check()?;
        Ok(())
    }
}
