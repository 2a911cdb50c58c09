//! Request and response types of the control API (version 1), and their size limits.
//!
//! | request | answer |
//! |---|---|
//! | `GET /v1/status[?fleet]` | [`AgentStatus`]; on request with the members' reports, which may take three seconds |
//! | `GET /v1/rollouts` | [`RolloutsAnswer`](crate::rollouts::RolloutsAnswer): what this agent recorded |
//! | `GET /v1/rollouts/{64 hex digits}` | its signed manifest and the census that it pins, in the codec's form, or 404 |
//! | `GET /v1/rollouts/{64 hex digits}/timeline?skip=N` | a list of [`Step`](crate::timeline::Step)s |
//! | `GET /v1/history?last=N` | the audit log, or its last lines |
//! | `POST /v1/receivers/{name}/test` | `null` once a test message is delivered; 502 if that failed |
//! | `GET /v1/events?after=N` | one [`StreamLine`] a line: what is still kept after `N`, then live |
//! | `POST /v1/facts` with a signed fact in the codec's form | [`Submission`], or 409 with an [`ErrorAnswer`] |
//! | `GET /v1/components` | [`ComponentList`] |
//! | `POST /v1/components/{name}/actions` with an [`Action`](crate::components::Action) | its outcome; 409 if refused, 502 if it failed |
//! | `GET /v1/components/{name}/history` | [`History`](crate::versions::History) |
//! | `GET /v1/components/{name}/diff?from=&to=&path=&stat=` | [`VersionDiff`](crate::diff::VersionDiff) |
//! | `GET /v1/components/{name}/logs?lines=&follow=&since_s=&grep=` | one [`LogItem`](crate::logs::LogItem) a line |
//! | `POST /v1/clean` with a [`CleanRequest`](crate::versions::CleanRequest) | [`CleanReport`](crate::versions::CleanReport) |
//! | `GET /v1/trust[?inventory]` | a fleet bundle; on request with the inventory at its end |
//! | `POST /v1/blobs/missing` with a [`DigestList`] | [`MissingAnswer`] |
//! | `PUT /v1/blobs/{64 hex digits}` with `Content-Length` | 204; 422 if the digest differs, 507 if the disk is full |
//! | `POST /v1/blobs` with up to 8,192 blobs in 16 MiB, as `batch.rs` writes them | the same, for all together |
//! | `POST /v1/compressed-blobs` with such a batch as a zstd frame | the same |
//! | `PUT /v1/egress` with an [`EgressRequest`] | 204; 422 if the budget is out of bounds |
//! | `POST /v1/imports` with facts and their rollouts in the codec's form | 204; 409 if they do not prove each done |
//! | `POST /v1/busy` with a [`BusyRequest`] | `null` |
//! | `POST /v1/reload` | [`ReloadOutcome`]; 422 if the configuration has mistakes |
//! | `POST /v1/maintenance/{job}/run` with a [`RunRequest`](crate::maintenance::RunRequest) | [`RunAnswer`](crate::maintenance::RunAnswer), when the run has ended; 409 during a trial or another run |
//! | `GET /v1/wires/{64 hex digits}` with `Upgrade` | 101, and then a [`Wire`](crate::access::Wire) to that member |
//! | `GET /metrics` | OpenMetrics text |
//!
//! Every other response carries an [`ErrorAnswer`]. Fields may be added within version 1; readers ignore unknown ones.

use std::collections::BTreeMap;

use groundswell_protocol::bounds::{CENSUS_MAX, MANIFEST_MAX};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::{Event, SignedBy, Status};
use groundswell_protocol::transfer::egress::EgressReport;
use groundswell_protocol::transfer::shortage::Shortage;
use groundswell_protocol::trust::names::ComponentName;
use serde::{Deserialize, Serialize};

use crate::components::ComponentView;
use crate::hosts::HostReport;
use crate::maintenance::MaintenanceView;
use crate::network::{Caps, JoinView, Notice, Route};
use crate::receivers::ReceiverView;
use crate::reports::FleetHealth;
use crate::snapshots::CopyView;

/// Bytes of a submitted fact: the largest body, and its signatures.
pub const FACT_BODY_MAX: usize = CENSUS_MAX + 64 * 1024;
/// Bytes of a rollout's signed documents: a manifest and a census.
pub const RELEASE_MAX: usize = FACT_BODY_MAX + MANIFEST_MAX;
/// Bytes of a JSON request.
pub const JSON_BODY_MAX: usize = 8 * 1024 * 1024;
/// Bytes of one uploaded blob.
pub const BLOB_MAX: u64 = 16 * 1024 * 1024 * 1024;
/// Digests per request; at 67 bytes each they fit in `JSON_BODY_MAX`.
pub const DIGESTS_MAX: usize = 100_000;
/// Bytes of a status, trust or metrics answer that a client reads: a fleet of 100,000 members fits.
pub const ANSWER_MAX: usize = 128 * 1024 * 1024;
/// Bytes of an error answer that a client reads.
pub const ERROR_MAX: usize = 64 * 1024;
/// Blobs with unavailable pieces listed per fetch.
pub const SHORTAGES_SHOWN: usize = 4;
/// Paths listed in a [`WrittenView`].
pub const WRITTEN_SHOWN: usize = 8;
/// Bytes of one line of the event stream that a client reads.
pub const LINE_MAX: usize = 64 * 1024;

const _: () = assert!(DIGESTS_MAX * 67 + 64 <= JSON_BODY_MAX, "a full list of digests fits a request");

/// The agent and the node inside it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentStatus {
    pub version: String,
    pub pid: u32,
    /// Start time. Distinguishes one boot of the agent from the next.
    pub started_unix_ms: u64,
    /// When this status was taken.
    pub now_unix_ms: u64,
    pub node: Status,
    /// Which of the node's rollouts are rollbacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rollbacks: Vec<RolloutId>,
    /// The processes that the agent supervises.
    pub services: Vec<ServiceView>,
    /// All configured components.
    #[serde(default)]
    pub components: Vec<ComponentView>,
    /// Files that programs wrote into their active slots, as of the last scan.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub written: Vec<WrittenView>,
    /// Fetches in progress.
    pub transfers: Vec<TransferView>,
    #[serde(default)]
    pub swarm: SwarmView,
    #[serde(default, flatten)]
    pub membership: MembershipView,
    #[serde(default)]
    pub maintenance: MaintenanceView,
    #[serde(default)]
    pub history: AuditView,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub receivers: Vec<ReceiverView>,
    /// The names that this machine has a part in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hosts: Vec<HostReport>,
    #[serde(default)]
    pub health: FleetHealth,
    pub counters: Counters,
}

impl AgentStatus {
    /// Reads a status. Its decoder is large, and a generic call would compile it again in every crate that asks an agent.
    pub fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }

    /// Returns a sentence for an audit log that cannot be written, and for each receiver that misses messages.
    pub fn output_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.history.warning());
        warnings.extend(self.receivers.iter().filter_map(ReceiverView::warning));
        warnings
    }
}

/// The state of this agent's audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AuditView {
    /// How many entries are on the disk.
    pub entries: u64,
    /// Their length in the file.
    pub bytes: u64,
    /// The hash of the last entry.
    pub head: Option<Digest>,
    /// Entries that wait for the disk.
    pub waiting: u64,
    /// Why the last write failed.
    pub problem: Option<String>,
}

impl AuditView {
    /// Returns a sentence for people, while nothing can be written.
    pub fn warning(&self) -> Option<String> {
        let problem = self.problem.as_ref()?;
        let waiting = self.waiting;
        Some(format!("the history cannot be written ({problem}); entries that wait in memory: {waiting}"))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentList {
    pub components: Vec<ComponentView>,
}

/// A supervised process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceView {
    pub component: ComponentName,
    /// Its process, if one runs.
    pub pid: Option<u32>,
    /// Whether it is meant to run and does.
    pub running: bool,
    /// Unexpected exits since activation.
    pub restarts: u32,
    /// Why it is not running although it should be: what it lacks, or how it exited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits: Option<String>,
}

/// Files that a program wrote into its slot. The next version starts without them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WrittenView {
    pub component: ComponentName,
    /// The tree of the version that runs.
    pub tree: Digest,
    /// Paths in the folder, those of the version's own files first; at most `WRITTEN_SHOWN`.
    pub paths: Vec<String>,
    /// How many such paths there are. A folder that was added counts once.
    pub count: u64,
}

/// A fetch in progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransferView {
    pub rollout: RolloutId,
    /// Total size.
    pub bytes: u64,
    /// Bytes present and verified.
    pub done_bytes: u64,
    /// Peers it requests pieces from.
    pub peers: u32,
    /// Blobs with pieces that no reachable peer has had for at least 30 s; at most `SHORTAGES_SHOWN`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<MissingView>,
    /// How many such blobs there are.
    #[serde(default)]
    pub missing_blobs: u32,
}

/// Pieces of a blob that no reachable peer has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingView {
    pub blob: Digest,
    /// Which pieces, how many, and for how long.
    #[serde(flatten)]
    pub shortage: Shortage,
}

/// A node's site: the members of its zone that are present.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteView {
    /// The zone's label; empty for none.
    pub zone: String,
    /// Members present, excluding this node.
    pub members: u32,
    /// Payload that this node received from members of the site.
    pub inside_bytes: u64,
    /// Payload that this node received from others.
    pub outside_bytes: u64,
}

/// The background limit: bandwidth left over by other programs on this machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackgroundLimitView {
    /// Whether other programs are sending now.
    pub others_send: bool,
    /// Upload limit in bytes/s; absent if the interface is down or unused.
    pub bytes_per_second: Option<u64>,
}

/// Joining, and what other members keep for this machine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MembershipView {
    /// Set while this machine has a token and is not enrolled.
    pub join: Option<JoinView>,
    /// How many other machines have asked here to be admitted.
    pub waiting: usize,
    pub copies: Vec<CopyView>,
    /// When this machine last sent a whole backup of the fleet to S3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backup_unix_s: Option<u64>,
    /// Who asks that nothing be switched now.
    pub busy: Option<String>,
    /// The files in watched folders.
    pub imports: Vec<ImportView>,
}

/// An exported release in a watched folder, and what its import has said.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportView {
    pub file: String,
    /// `None` while it is being read.
    pub outcome: Option<Result<String, String>>,
}

/// Puts switches off on this machine, in the place of any earlier request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BusyRequest {
    /// For how long the machine is busy. 0 ends an earlier request.
    pub seconds: u32,
    #[serde(default)]
    pub reason: String,
}

/// State of piece transfer on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SwarmView {
    /// The caps currently in effect.
    pub caps: Caps,
    /// `None` if the agent does not yield to other traffic.
    pub courtesy: Option<BackgroundLimitView>,
    pub site: SiteView,
    /// Piece protocol violations by peers, counted by kind; zero counts are omitted.
    pub offences: BTreeMap<String, u64>,
    /// The budgets of releases that were published here, the oldest first.
    pub egress: Vec<EgressReport>,
    /// What is wrong with the network, and what to do about it.
    pub notices: Vec<Notice>,
    /// How each component's newest version was fetched since the agent started; newest last.
    pub choices: Vec<FetchChoiceView>,
    /// How each linked node is reached. Those that are no members are guests.
    pub routes: Vec<Route>,
}

/// How a version was fetched.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchChoiceView {
    pub component: ComponentName,
    pub rollout: RolloutId,
    pub method: FetchMethod,
    /// Human-readable reason for choosing `method`.
    pub why: String,
}

/// What a version is built from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FetchMethod {
    /// One delta or several.
    Delta,
    /// The chunks of its files.
    Chunks,
}

/// Resource usage since the agent started. All but `links`, `gossip_mesh`, `egress_left_bytes` and `resident_bytes` are
/// monotonic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counters {
    /// Payload of pieces sent to peers.
    pub uploaded_bytes: u64,
    /// Payload of pieces received from peers.
    pub downloaded_bytes: u64,
    /// The part of `downloaded_bytes` from this node's own site.
    pub site_bytes: u64,
    /// Everything sent on links.
    pub link_sent_bytes: u64,
    /// Everything received on links.
    pub link_received_bytes: u64,
    /// Gossip received, each content counted once.
    pub gossip_received: u64,
    /// Gossip received, every copy counted.
    pub gossip_copies: u64,
    /// Times that peers were asked for gossip that they had announced.
    pub gossip_asked: u64,
    /// Neighbours in the gossip overlay's mesh.
    pub gossip_mesh: u64,
    /// Pieces that failed verification.
    pub corrupt_pieces: u64,
    /// Payload sent for releases with an egress budget.
    pub egress_sent_bytes: u64,
    /// The part of `egress_sent_bytes` over budget, sent because there was no other source.
    pub egress_beyond_bytes: u64,
    /// Remaining budget over all releases.
    pub egress_left_bytes: u64,
    /// This machine's frames that found no way to their member, or no room in a queue.
    pub frames_dropped: u64,
    /// Packets that were passed on for other members.
    pub packets_relayed: u64,
    /// Links that were closed to make room for others.
    pub links_evicted: u64,
    /// Links that were refused for want of room.
    pub links_refused: u64,
    /// Links that are up.
    pub links: u64,
    /// Memory of the agent's own process.
    pub resident_bytes: u64,
    /// Processor time of the agent's own process, in milliseconds.
    pub cpu_ms: u64,
}

/// An event with its position in the stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventLine {
    /// Consecutive, starting at 1 on each boot.
    pub number: u64,
    pub unix_ms: u64,
    #[serde(flatten)]
    pub event: Event,
    /// Signers of the policy, census, release or command that the event is about.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signed_by: Vec<SignedBy>,
}

/// One line of the event stream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
pub enum StreamLine {
    Event(Box<EventLine>),
    /// The reader fell behind and lost this many events.
    Missed {
        missed: u64,
    },
}

/// The response to a submitted fact that was not refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    pub verdict: SubmitOutcome,
}

/// Whether a submitted fact was new.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SubmitOutcome {
    /// It changed the state and spreads.
    Accepted,
    /// It, or something that outranks it, was known already.
    Known,
}

/// Asks which of these blobs the agent lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DigestList {
    /// At most `DIGESTS_MAX`.
    pub digests: Vec<Digest>,
}

/// A release's budget: how much of its payload this agent may send while others can serve it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EgressRequest {
    pub release: RolloutId,
    /// The multiple of the payload, in thousandths.
    pub permille: u32,
    /// The release's blobs, at most `DIGESTS_MAX`; those the agent lacks are ignored. Further requests can add more.
    pub digests: Vec<Digest>,
}

/// The answer to a [`DigestList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissingAnswer {
    pub missing: Vec<Digest>,
}

/// Query parameters of `GET /v1/events`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EventsQuery {
    /// The last number that the reader has; 0 for whatever is still kept.
    #[serde(default)]
    pub after: u64,
}

/// The result of reloading the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReloadOutcome {
    /// Fields and components that changed.
    pub changed: Vec<String>,
    /// Changed settings that take effect only after a restart.
    pub restart: Vec<String>,
}

/// The body of every error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorAnswer {
    pub error: ErrorView,
}

/// A human-readable error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorView {
    /// What happened.
    pub what: String,
    pub why: String,
    /// What to do.
    pub todo: String,
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::facts::health::{Health, HealthNumbers, HealthReport};
    use groundswell_protocol::facts::{Failure, SkipReason, StopReason, VoteState};
    use groundswell_protocol::identity::PublicKey;
    use groundswell_protocol::measure::compare::Verdict;
    use groundswell_protocol::measure::rule::usual_rules;
    use groundswell_protocol::node::event::{Hold, Refusal, Stage};
    use groundswell_protocol::trust::command::Instruction;
    use groundswell_protocol::trust::manifest::ReleaseOrder;
    use groundswell_protocol::trust::pin::{Keeps, Machines, Pin};

    use super::*;

    fn one_of_each() -> Vec<Event> {
        let rollout = RolloutId(Digest([1; 32]));
        let node = PublicKey([2; 32]);
        let component = ComponentName::new("web").unwrap();
        let numbers = HealthNumbers::default();
        let report = HealthReport { health: Health::Unhealthy, numbers, note: "n".into() };
        let order = ReleaseOrder { epoch: u32::MAX, sequence: u64::MAX };
        let vote = |state| Event::Vote {
            rollout,
            node,
            state,
            attempt: 3,
            numbers: HealthNumbers { passed: 1, ..HealthNumbers::default() },
            note: "a \"note\"".into(),
        };
        let commanded = |instruction| Event::Commanded { rollout, instruction, note: String::new() };
        vec![
            Event::Recovered { boot: 1 },
            Event::Refused { from: Some(node), why: Refusal::NoSeat },
            Event::Refused { from: None, why: Refusal::Full },
            Event::Policy { version: 1 },
            Event::Census { version: 1, members: 2 },
            Event::Conflict { what: "two".into() },
            Event::Cloned,
            Event::Rollout { rollout, component: component.clone(), version: "1".into(), order, members: 3 },
            vote(VoteState::Staged),
            vote(VoteState::Skip(SkipReason::NoSpace)),
            vote(VoteState::Failed(Failure::Recovered)),
            Event::Opened { rollout, from: 1, to: 2 },
            Event::Term { rollout, term: 1, leader: node },
            Event::Proposed { rollout, term: 1, open: 2 },
            Event::StopBallot { rollout, reason: StopReason::Evidence },
            Event::Stopped { rollout, why: "why".into() },
            Event::Done { rollout },
            Event::Compared { rollout, verdict: Verdict::Worse, what: "slower".into() },
            Event::Alert {
                component: component.clone(),
                rule: usual_rules()[0].clone(),
                firing: true,
                value: -1,
            },
            commanded(Instruction::Flow { counter: 1, pause: true }),
            commanded(Instruction::Promote(3)),
            commanded(Instruction::Stop),
            commanded(Instruction::Approve(1)),
            Event::Clock { ahead_s: -7_200 },
            Event::Checked { rollout, node, passed: false, note: "n".into() },
            Event::Pinned {
                pin: Pin {
                    register: 1,
                    policy: 1,
                    counter: 1,
                    machines: Machines::One(node),
                    component: None,
                    keeps: Keeps::Skip { order, version: "1".into() },
                    reason: "n".into(),
                    until: u64::MAX,
                },
            },
            Event::Holding { rollout, hold: Hold::Bound },
            Event::Stage { rollout, from: Stage::Trial, to: Stage::Stuck, note: "n".into() },
            Event::Switched { component, tree: Digest([3; 32]), revert: true },
            Event::Health { component: ComponentName::new("web").unwrap(), report },
            Event::Trouble { rollout, what: "disk".into() },
            Event::PersistFailed,
            Event::FreezeSuspected { heard: 1, needed: 2 },
            Event::Synced { with: node, learned: 9 },
        ]
    }

    #[test]
    fn every_event_round_trips_as_one_stream_line() {
        for event in one_of_each() {
            let line =
                EventLine { number: u64::MAX, unix_ms: 1_800_000_000_000, event, signed_by: Vec::new() };
            let line = StreamLine::Event(Box::new(line));
            let text = serde_json::to_string(&line).unwrap();
            assert!(!text.contains('\n') && text.len() < LINE_MAX);
            assert_eq!(serde_json::from_str::<StreamLine>(&text).unwrap(), line, "{text}");
        }
        let missed = StreamLine::Missed { missed: 7 };
        assert_eq!(serde_json::to_string(&missed).unwrap(), r#"{"missed":7}"#);
        assert_eq!(serde_json::from_str::<StreamLine>(r#"{"missed":7}"#).unwrap(), missed);
    }
}
