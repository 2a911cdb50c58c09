//! Which of a name's fronts orders its certificate, and when.
//!
//! The fronts share one [`Record`], whose parts merge by maximum. Each asks [`Progress::step`] what to do next.
//!
//! - **One order.** A front writes its claim, exchanges records with all others, and orders if the claim still stands.
//!   Of two fronts that reach each other, one has the other's claim before it makes its own, or both see both.
//! - **No majority is needed**, unlike for a [lease](crate::lease), since the last of two fronts must renew. So each
//!   side of a partition may order. That costs a certificate, where waiting would cost the site.
//! - **A claim counts as a failure** until there is a certificate, so crashes are spaced out like refusals.
//! - **Dates are the authority's.** A front reads that clock before it claims, so its own never enters the record.
//!
//! The fronts of a name trust each other, since each has its key anyway.

mod fronts;
mod progress;
mod record;
#[cfg(test)]
mod tests;

pub use self::fronts::Fronts;
pub use self::progress::{Heard, Progress, Step};
pub use self::record::{Account, Cause, Certificate, Failure, ORDER_SECONDS_MAX, Record};
