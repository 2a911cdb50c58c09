//! Gives clock, calls and disk to the core's rules for a job that one machine of the fleet does.
//!
//! A part with such a job, as `migrations` is, keeps a [`Grantor`] to answer other members. It implements [`Job`], and
//! hands that to [`attempt`]. The rules themselves are in `groundswell_protocol::lease::duty`.

mod grantor;
mod holder;

pub(crate) use self::grantor::Grantor;
pub(crate) use self::holder::{Job, Lease, attempt, now};
