//! An application's variables and secrets. Each environment has its own.
//!
//! | module | job |
//! |---|---|
//! | `change` | what an operator wants, and the values that result |
//! | `choice` | the environments that a change is for |
//! | `reach` | the machines that get the variables, and those that may read the secrets |
//! | `plan` | the releases that lead from the current variables to the wanted ones |

mod change;
mod choice;
mod plan;
mod reach;
#[cfg(test)]
mod tests;

pub use change::{Change, SECRET, Value, Values, Wanted};
pub use choice::{TakesNone, UnclearEnvironment, choose_environments, component_for, environments_by_size};
pub use plan::{Current, Goal, Plan, Request, Step, StepKind, plan, present_readers};
pub(crate) use reach::may_read;
