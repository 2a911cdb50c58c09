//! Applications in their environments, and the plans that change them.
//!
//! Operators think of "the shop, in production". The fleet ships that as several components: a main process, further
//! processes, variables, and a certificate for each host name. This crate is the one place that puts them together again.
//!
//! A [`Fleet`] holds the machines and the signed [`Release`]s. The command line fills it from an agent's answers, and an
//! agent from its own core, so both come to the same [`Application`]s. A command that changes one asks for a [`plan`].
//!
//! | question | modules |
//! |---|---|
//! | Which releases does a command sign? | [`plan`], [`variables`], [`volumes`], [`certificates`], [`compose`], [`promotion`] |
//! | Which environments are they for? | `audience`; [`replicas`] says what several would share |
//! | Which machine keeps the state? | [`homes`] |
//! | Who keeps the files of a release for one machine? | [`keepers`] |
//! | Whose data can a migration change? | [`migration`] |
//! | May a release claim its hosts? | [`hosts`] |
//! | What may a limited key release? | [`keys`] |
//! | Which machines get the key of a secret? | [`secret_keys`] |
//! | What does a new `ring` label mean? | `relabelling` and `reissuing` for the command, [`moving`] for the machine |
//! | Where does a name lead? | [`lookup`] for DNS, by the releases' [`origins`]; [`routes`] for HTTPS |
//! | Which machines may connect to a port? | `clients` |
//! | Since when are a task's runs owed? | [`schedules`] |
//!
//! # Invariants
//!
//! - Nothing here reads a clock, a disk or the network.
//! - A component is a process of an application only if its signed definition says so: `shop-db` may be one of its own.

mod application;
mod audience;
pub mod certificates;
mod clients;
pub mod compose;
mod fleet;
pub mod homes;
pub mod hosts;
pub mod keepers;
pub mod keys;
pub mod lookup;
pub mod migration;
pub mod moving;
pub mod origins;
pub mod plan;
pub mod promotion;
mod reissuing;
mod relabelling;
mod release;
pub mod replicas;
pub mod routes;
pub mod schedules;
pub mod scopes;
pub mod secret_keys;
#[cfg(test)]
mod testing;
pub mod variables;
pub mod volumes;

pub use application::{Application, main_process_named, may_be_process_of, single_process};
pub use audience::{AudienceChoice, UnclearAudience, on_same_machines};
pub use clients::Clients;
pub use fleet::{Fleet, environment};
/// Returns the component that holds an operator's certificate for a host name.
pub use groundswell_settings::certificates::component_of as certificate_of;
pub use reissuing::{CannotReissue, ReissueStep};
pub use relabelling::{Inheritance, Relabelling};
pub use release::{Release, Role, SEALED_VALUES_MARK, Stage, VALUES_WITHOUT_DIGEST, WRITTEN_VALUES_MARK};
