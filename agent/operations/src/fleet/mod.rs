//! A fleet's members, its keys and its signing policy.
//!
//! The *policy* says which keys may sign what, and the *census*, or member list, who belongs to the fleet. The fleet
//! directory keeps both in its *bundle*. An operation that changes one takes the agent's documents if they are newer, and
//! plans. Only then does it lock the directory, sign the next version, write it, and hand it to the agent.
//!
//! The operations are in `init`, `token`, `admit`, `membership` (enrol and retire), `rotate`, `sync` and
//! `environments::confine`. They share these:
//!
//! | module | job |
//! |---|---|
//! | `member_list` | plans and signs every new member list |
//! | `store` | locks and writes the fleet directory, unless another command has changed it meanwhile |
//! | `documents` | adds what a backup has to the fleet directory |
//! | `handover` | exchanges documents with the agent |
//! | `editor` | lists the machines that wait, and signs them into the census |
//! | `enrol`, `holder` | the requests for a member's entry, and for a key's name and limit |
//! | `min_agent`, `own_voters` | decide which agents a new document may exclude |
//! | `ended_rollouts` | makes the signatures of removed keys void |
//! | `environments` | says what machines inherit, and renames an environment |
//! | `second_state` | refuses members that would start a second, empty database |
//! | `departures` | refuses to retire a machine that has current data |
//! | `namesakes` | notices a new member with the name of an old one |
//! | `renewal` | signs kills, pins, moves and other standing orders again for new operator keys |
//! | `notes` | warns of what a change entails |
//! | `agent` | remembers the agent through which a change went |

pub mod admit;
pub mod agent;
pub(crate) mod departures;
pub mod documents;
pub mod editor;
mod ended_rollouts;
pub mod enrol;
pub mod environments;
mod handover;
pub mod holder;
pub mod init;
pub(crate) mod member_list;
pub mod membership;
pub mod min_agent;
mod namesakes;
mod notes;
mod own_voters;
mod renewal;
pub mod rotate;
mod second_state;
mod store;
pub mod sync;
pub mod token;
