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
//! | [`hosts`] | which component is served under a name that several claim |
//! | [`certificates`] | which of a name's fronts orders its certificate, and when |
//! | [`sync`] | anti-entropy between two nodes; gossip is left to the driver |
//! | [`overlay`] | which links a member of a large fleet keeps, and how it reaches all others over them |
//! | [`transfer`] | which piece to request from which peer |
//! | [`recording`] | recording and replay of a node's inputs and effects |
//! | [`wire`] | the codec and the frames |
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

pub mod bounds;
pub mod certificates;
pub mod committee;
pub mod device;
pub mod digest;
pub mod facts;
pub mod hosts;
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
pub mod sync;
pub mod time;
pub mod transfer;
pub mod trust;
pub mod version;
pub mod wire;
