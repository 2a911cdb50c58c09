//! The one executor of all that moves or restores state. The planners in `relocation`, `recovery` and `snapshot` yield
//! [`Step`]s, and an [`Executor`] takes them in order.
//!
//! | module | job |
//! |---|---|
//! | `step` | the steps, and their outline |
//! | `executor` | takes them, and decides what is undone after a failure |
//! | `leaving` | stops and saves on the old machine |
//! | `arriving` | brings copies and restore points to a machine, and puts them in place |
//! | `places` | tries each place that keeps a restore point |
//! | `stream`, `source`, `destination` | state as a tar stream, from and to this computer |

mod arriving;
pub mod destination;
mod executor;
mod leaving;
pub mod places;
pub mod source;
mod step;
pub mod stream;

pub use self::executor::{Executor, Record};
pub use self::step::{Cargo, Data, HandOver, Site, Step, outline};
