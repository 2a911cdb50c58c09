//! The rules of a Groundswell fleet as one pure state machine.
//!
//! A fleet agrees on *facts*: signed statements, kept in one register per author, subject and kind. Registers merge
//! by maximum, so any peer may relay any fact late, twice or out of order, and nodes that hold the same facts reach
//! the same conclusions.
//!
//! # One release, from publishing to confirmed
//! 1. **Publish.** An operator signs a [manifest](trust::manifest::Manifest) and
//!    [submits](node::Input::Submitted) it to any node, which checks it against the fleet's policy and gossips it.
//!    Nodes that miss the gossip get it by sync.
//! 2. **Rank.** From the manifest and its census every node computes the same [roster](rollout::roster::Roster):
//!    the members in rank order, the sizes of the waves, and a jury with one leader per term.
//! 3. **Stage.** Each member picks the cheapest [recipe](node::Recipe), and has its driver
//!    [fetch](node::Outbox::fetch) the bytes and [build](node::Outbox::stage) the files in a spare slot.
//! 4. **Open.** The leader [proposes](facts::Propose) the first wave. Each juror whose own [gate](rollout::gate)
//!    agrees signs a [ballot](facts::Ballot), and a quorum of ballots opens those ranks.
//! 5. **Activate.** An open member gets fresh [beacons](facts::Beacon) from jurors, to learn of any stop. It
//!    [votes](facts::Vote) `Trying`, waits for acknowledgements, persists the trial and
//!    [switches](node::Outbox::activate).
//! 6. **Trial.** If the [probes](node::Outbox::probe) pass, the member votes `Healthy`. Otherwise it
//!    [reverts](node::Outbox::revert) by itself and votes `Failed`.
//! 7. **Widen or stop.** Once a wave has stayed healthy for the bake time, step 4 repeats with the next. Failures hold
//!    the gate; with enough of them the jury stops the rollout and members revert.
//! 8. **Confirm.** After the last wave a quorum declares the rollout done. Each member
//!    [confirms](node::Outbox::confirm) the release as its anchor, the last fallback for later releases.
//! 9. **Watch.** Each member goes on judging until it has seen enough requests. If enough of them find the release worse, the
//!    jury recalls it, which is a stop that comes late.
//!
//! # Modules
//! | module | contents |
//! |---|---|
//! | [`node`] | the state machine that takes these steps; start here |
//! | [`trust`] | documents that people sign: policy, census, manifest with its plan, command, pin |
//! | [`facts`] | statements that nodes sign (vote, ballot, proposal, beacon), and the registers |
//! | [`rollout`] | what facts imply: ranks, jury, leader, open ranks, stop; a juror's view and gate |
//! | [`measure`] | health by numbers: rules, comparisons with waiting machines, the error budget |
//! | [`committee`] | the few electors that answer for the fleet in one matter |
//! | [`lease`] | leases: for a job that one machine of the fleet does, and for a budget of machines on trial |
//! | [`placement`] | replicas: seats that machines lease, where they go, and how many the load asks for |
//! | [`state`] | which machine's data of a component is current, who may start on it, and which history is kept |
//! | [`failover`] | which standby takes a service and its data over, and when |
//! | [`certificates`] | which of a name's fronts orders its certificate, and when |
//! | [`sync`] | anti-entropy between two nodes; gossip is left to the driver |
//! | [`overlay`] | which links a member of a large fleet keeps, and how it reaches all others over them |
//! | [`transfer`] | which piece to request from which peer |
//! | [`recording`] | recording and replay of a node's inputs and effects |
//! | [`wire`] | the codec and the frames |
//!
//! # Invariants
//! `PROPERTIES.md`, beside this crate's `Cargo.toml`, lists the safety (S1, …) and liveness (L1, …) properties.
//! - **The node is level-triggered.** After every input it does whatever its state calls for; with many rollouts, several
//!   inputs share one pass. An effect that was lost in a crash becomes due again, so there is no queue to lose.
//! - **Gossip only adds speed.** Safety holds with sync alone.
//! - **The fixed part of a signed statement never changes.** It grows by numbered extensions. `facts/extension.rs` lists
//!   them and says how to add one.
//! - **A signature is sent only once it is durable.** A node signs nothing until it has recovered its earlier signatures
//!   from min(f+1, n−1) other voters. See `node/signing.rs` and `node/writes.rs`.
//! - **A rollout's members follow from its manifest and the member list (`Census`) that it pins.** If the audience uses
//!   custom labels, the manifest lists the members, and is accepted only with that inventory or a later one. The newest
//!   documents decide which machines take the release afterwards.
//! - **A known stop overrides everything.** Only `rollout/derived.rs` decides whether a rollout is stopped.
//! - **Rollouts are added only by merging or restoring a manifest, and removed only by retention.** A `Position` among
//!   them stays valid between those events.
//! - **Machines measure, the core judges.** The agent delivers samples. Windows, rules and statistics are computed here,
//!   in integers. Too little data holds a rollout and never passes it.
//! - **Wall clocks decide only when a trial may begin and when a scheduled run is due.** The grantors' ledgers record
//!   whether that run has started. Trials, bakes, soaks and leases use monotonic clocks, and a rollback waits for no
//!   window, pin or lease.
//! - **A tunnel guarantees what a link does.** The sender is authentic, and a frame arrives once and promptly or not at
//!   all (S19), so no rule asks which way a frame travelled. A tunnel's keys are derived from the two machines' keys:
//!   unlike a link, it has no forward secrecy.
//! - **Settings are components like any other.** The core knows only that a flag's kill skips the waves, and that
//!   settings go live before the services that read them.
//!
//! # Where each rule is
//! | rule | in `src/` |
//! |---|---|
//! | accepting a fact and acting on it | `node/accept.rs`, `node/merge.rs` |
//! | one rollout; queries across all rollouts | `node/rollout.rs`, `node/rollouts.rs` |
//! | all timers | `node/timers.rs` |
//! | effects, for the agent, the simulator and recordings | `node/effects.rs` |
//! | ranks, jury, leader, wave sizes | `rollout/roster.rs`, `rollout/quorum.rs` |
//! | open, term, stop, done | `rollout/derived.rs` |
//! | a juror's view, whose clock pauses while too few jurors are heard | `rollout/view.rs`, `rollout/freshness.rs` |
//! | the gate | `rollout/gate.rs` |
//! | propose, open, elect, stop | `node/juror.rs` |
//! | rules with a limit, and the numbers in a vote | `node/measured.rs`, `measure/alarm.rs`, `node/install/readings.rs` |
//! | comparing the new version with the old, and which is blamed | `measure/versus/`, `node/install/judging.rs` |
//! | brief trials; passes against failures; callers | `node/install/brief.rs`, `rollout/view/evidence.rs`, `node/install/callers.rs` |
//! | the watch over a done release; its recall, and the reserve | `node/install/watch.rs`, `node/recall.rs` |
//! | comparing canaries with controls | `measure/panel.rs`, `measure/compare.rs` |
//! | windows and pins, and the clock that they use | `node/deferring.rs`, `rollout/view/deferred.rs`, `node/clocks.rs` |
//! | soak, check, approval, also after the canary; bundles | `node/rings.rs`, `node/install/check.rs`, `node/bundles.rs` |
//! | who grants, collects or witnesses | `committee.rs` |
//! | a migration, or any job for one machine | `lease/duty/`, `node/install/migration.rs` |
//! | a scheduled task | `lease/scheduled/` |
//! | whether a service may start on its data; retirement | `state/` |
//! | leases in a budget | `lease/budget/`, `node/granting.rs`, `node/leasing.rs` |
//! | seats and their leases; a machine's replicas and installs | `placement/`, `node/placing.rs`, `node/replicas.rs` |
//! | asking another juror for missing facts | `node/inquiry.rs` |
//! | votes, beacons and fresh news without a full mesh | `node/large_fleet.rs`, `node/circle.rs`, `node/install/canvass.rs` |
//! | documents, and finding files, without a full mesh | `node/offers.rs`, `node/install/sources.rs`, `node/publishers.rs`, `transfer/site_tree.rs` |
//! | fetching and building | `node/install/staging.rs` |
//! | getting fresh beacons, announcing the trial | `node/install/announce.rs` |
//! | switch, trial, confirm, and when to roll back | `node/install/trial.rs` |
//! | which trials share a machine, and which lane goes first | `node/install/sharing.rs` |
//! | rolling back; resuming after a restart | `node/install/revert.rs`, `node/install/resume.rs` |
//! | recovering the node's own facts before signing | `node/signing.rs` |
//! | signatures, live and in a replay | `node/signing_source.rs` |
//! | pauses between retries, here and in the drivers | `backoff.rs` |
//! | sync | `sync/summary.rs`, `node/syncing.rs` |
//! | what differs while a fleet is being upgraded | `node/versions.rs` |
//! | which release supersedes which; retention | `node/succession.rs`, `node/retention.rs` |
//! | a service and its settings; retries; which machines are behind | `node/install/pairing.rs`, `node/install/retry.rs`, `node/behind.rs` |
//! | continuing without absent jurors; a clean shutdown | `node/waiver.rs`, `node/leaving.rs` |
//! | devices: check-ins, consents, imports; their trials; a busy machine | `device/`, `node/devices/`, `node/install/device.rs`, `node/install/busy.rs` |
//! | slow beacons while a rollout waits; less traffic while idle | `node/resting.rs`, `node/quiet.rs` |
//! | the broken version of each rule marked `swappable!` | `mutations/twins.rs` |
//!
//! # Driving a node
//! ```
//! use groundswell_protocol::identity::KeyPair;
//! use groundswell_protocol::node::{Config, Entropy, Node};
//! # use groundswell_protocol::{digest::Digest, trust::policy::FleetId};
//! # let (fleet, records, entropy) = (FleetId(Digest([0; 32])), Vec::new(), Entropy([7; 32]));
//! let key = KeyPair::from_seed(&[1; 32]);
//! let node = Node::new(Config { fleet, key, components: Default::default() }, records, entropy);
//! // Then: node.handle(now, input, &mut outbox) for every input, and again at node.next_deadline().
//! assert_eq!(node.next_deadline(), None, "nothing is due before the first input");
//! ```
//! A driver implements [`node::Outbox`], supplies [`node::Input`]s and stores [`node::Record`]s. It makes no decisions.
//! There are two: the agent, on tokio and libp2p, and the simulator, in virtual time.
//!
//! # What is deliberately absent
//! Clocks, IO, threads, randomness and hash-ordered maps are banned by `clippy.toml`. [`node::Event`]s replace logging.
//! No decision uses floating point. Lost frames need no retry queue, since due work is re-evaluated after every input.

pub mod backoff;
pub mod bounds;
pub mod certificates;
pub mod committee;
pub mod device;
pub mod digest;
pub mod facts;
pub mod failover;
pub mod identity;
pub mod lease;
pub mod marks;
pub mod measure;
pub mod mutations;
pub mod node;
pub mod overlay;
pub mod placement;
pub mod recording;
pub mod rollout;
pub mod search;
pub mod small_map;
mod sorted;
pub mod state;
pub mod sync;
pub mod time;
pub mod transfer;
pub mod trust;
pub mod version;
pub mod wire;
