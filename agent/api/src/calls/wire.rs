//! The JSON of requests, and of the answers that have no module of their own.

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::failover;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::lease::{duty, scheduled};
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::signed::Signed;
use serde::{Deserialize, Serialize};

use super::certificate::Certificate;
use super::firewall::Introduction;
use super::permit;
use super::plain_values::PlainKey;
use super::space::SpaceRequest;
use crate::network::Waiting;
use crate::receivers;
use crate::reports::{Findings, Period, Troubles};
use crate::rollouts::RolloutRecord;
use crate::takeover::Project;

/// A batch of blobs or objects is filled until it has this many bytes, or [`BATCH_ITEMS`] items.
pub const BATCH_BYTES: usize = 2 << 20;
pub const BATCH_ITEMS: usize = 1_024;

/// A request as it travels. The types in [`request`](super::request) say what each means and how it is answered.
/// `Wire` has none: after an empty answer, its stream is a [`Wire`](crate::access::Wire) to the callee or to its device.
///
/// Agents of different versions call each other: add variants and fields with defaults, and change none.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub enum Call {
    Waiting,
    Heard {
        requests: Vec<Waiting>,
    },
    Routes,
    Challenge,
    Permitted {
        permit: Signed,
    },
    Blobs {
        digests: Vec<Digest>,
    },
    Packs {
        rollout: RolloutId,
        tree: Digest,
        known: Option<usize>,
    },
    Upcoming,
    FileHashes {
        file: Digest,
    },
    Outcome {
        rollout: RolloutId,
    },
    JurorView {
        rollout: RolloutId,
        known: Vec<Digest>,
    },
    Copies,
    Copy {
        head: Signed,
        step: CopyStep,
    },
    TarFrame {
        transfer: Digest,
        number: u64,
    },
    State,
    SendsBackups {
        within_s: Option<u64>,
    },
    Receivers,
    Witness {
        step: receivers::Step,
        items: Vec<(receivers::Item, u64)>,
    },
    Key {
        header: String,
        sealed: Option<String>,
    },
    PlainKey(PlainKey),
    Certificate(Certificate),
    Migration {
        migration: duty::Migration,
        token: u64,
        step: duty::Step,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        has_own_voters: bool,
    },
    Scheduled {
        task: scheduled::TaskId,
        question: scheduled::Question,
    },
    Platform,
    HasRecoveryKey,
    Inspect,
    Upgrades {
        with_packages: bool,
    },
    Accepts {
        component: ComponentName,
        definition: Option<String>,
        platforms: Vec<String>,
    },
    Space(SpaceRequest),
    Firewall(Introduction),
    Compose {
        project: Project,
    },
    Offer,
    HasState {
        component: ComponentName,
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        ignores_snapshots: bool,
    },
    Saving {
        component: ComponentName,
    },
    SaveForMigration {
        migration: duty::Migration,
        component: ComponentName,
    },
    Datasets {
        component: Option<ComponentName>,
        claims: Vec<Signed>,
    },
    Snapshots {
        component: ComponentName,
    },
    Failover {
        group: GroupId,
        question: Box<failover::Question>,
    },
    StandbyCopies {
        group: GroupId,
    },
    Placement,
    Served {
        components: Vec<ComponentName>,
    },
    Backend {
        key: PublicKey,
    },
    Report,
    Troubled {
        troubles: Troubles,
    },
    Troubles,
    Found {
        findings: Findings,
    },
    Past {
        component: ComponentName,
        period: Period,
    },
    Direct {
        order: permit::Order,
    },
    AddHistory {
        records: Vec<RolloutRecord>,
    },
    Wire {
        to: NodeId,
    },
    RecordAccess {
        permit: Signed,
    },
}

impl Call {
    /// Whether it or its answer may have megabytes.
    pub fn is_bulk(&self) -> bool {
        matches!(self, Self::Blobs { .. } | Self::Outcome { .. } | Self::Copy { .. } | Self::TarFrame { .. })
    }
}

/// One step of moving a copy of state. Sending takes the first three, and fetching the other two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CopyStep {
    /// Carries the names of all its objects, and is answered with those that are missing.
    Begin,
    /// Carries a batch of objects.
    Put,
    Commit,
    /// Answered with the names of all its objects.
    List,
    /// Carries names, and is answered with a batch.
    Get,
}

/// What a build must know of a machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Platform {
    /// The processor, as `uname -m` names it.
    pub processor: String,
    /// Which of a release's builds it takes, such as "arm64".
    pub name: Option<String>,
    /// The minor version of glibc 2. `None` with musl.
    pub glibc: Option<u32>,
    /// The version of `python3`, such as "3.11".
    pub python: Option<String>,
    /// The third number of that version.
    pub python_patch: Option<u32>,
    /// The version of Node.js, such as "20.11.1".
    pub node: Option<String>,
    /// Why it cannot close ports, with the remedy.
    pub firewall_error: Option<String>,
}

impl Platform {
    pub fn name(&self) -> String {
        self.name.clone().unwrap_or_else(|| groundswell_release::platforms::of_processor(&self.processor))
    }
}
