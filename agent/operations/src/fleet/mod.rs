//! `swell fleet`: manages membership, keys and the signing policy.
//!
//! The *policy* says which keys may sign what, and the *census* who belongs to the fleet. The fleet directory keeps both in
//! its *bundle*. A command that changes one locks the directory, takes the agent's documents if they are newer, signs the
//! next version, writes it, and hands it to the agent.
//!
//! Each verb has a module of its name. Those for lost machines are in `recovery`, and `drain` and `rebalance` in
//! `crate::replicas`. `upgrade` and `reboot` are in `crate::deploy`. The others share these:
//!
//! | module | job |
//! |---|---|
//! | `handover` | exchanges documents with the agent |
//! | `editor` | lists the machines that wait, and signs them into the census |
//! | `census_change` | saves and reports a changed census |
//! | `min_agent` | decides which agents a new document may exclude |
//! | `ended_rollouts` | makes the signatures of removed keys void |
//! | `environments` | says what machines inherit, renames an environment, and has `confine` |
//! | `second_state` | refuses members that would start a second, empty database |
//! | `departures` | refuses to retire a machine that has current data |
//! | `namesakes` | notices a new member with the name of an old one |
//! | `renewal` | signs kills, pins, moves and other standing orders again for new operator keys |
//! | `notes` | warns of what a change entails |
//! | `arguments`, `questions` | read options about roles, and ask for those that are missing |

pub mod admit;
pub mod agent;
mod arguments;
mod census_change;
pub mod departures;
pub mod editor;
mod ended_rollouts;
pub mod enrol;
pub mod environments;
mod handover;
mod holder;
pub mod init;
pub mod key;
mod min_agent;
mod namesakes;
mod notes;
mod own_voters;
pub mod passphrase;
mod questions;
pub mod recovery;
mod renewal;
pub mod retire;
pub mod rotate;
mod second_state;
pub mod show;
pub mod sync;
pub mod token;
