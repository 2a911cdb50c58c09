//! The one executor of all that moves or restores state. The planners in `relocation`, `recovery` and `snapshot` yield
//! [`Step`]s, and an [`Executor`] takes them in order.
//!
//! | module | job |
//! |---|---|
//! | `step` | the steps, and their outline |
//! | `executor` | takes them, and decides what is undone after a failure |
//! | `courier` | signs an order to a machine, and gives it |
//! | `leaving` | stops and saves on the old machine |
//! | `arriving` | brings copies and restore points to a machine, and puts them in place |
//! | `places` | tries each place that keeps a restore point |
//! | `stream`, `source`, `destination` | state as a tar stream, from and to this computer |

mod arriving;
pub mod courier;
pub mod destination;
mod executor;
mod leaving;
pub mod places;
pub mod source;
mod step;
pub mod stream;

use std::time::{Duration, Instant};

pub use self::executor::{Executor, Record};
pub use self::step::{Cargo, Data, HandOver, Site, Step, outline};

const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// For so long a call is repeated, before its machine counts as silent.
pub const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Repeats `attempt` until it succeeds, for at most `limit`. Returns its last result.
pub fn poll<T, E>(limit: Duration, mut attempt: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let began = Instant::now();
    loop {
        let result = attempt();
        if result.is_ok() || began.elapsed() >= limit {
            return result;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
