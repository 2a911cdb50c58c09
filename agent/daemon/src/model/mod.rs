//! What is special about a model's server. `component::model` decides when each part is used.
//!
//! | module | job |
//! |---|---|
//! | [`proxy`] | the process that takes the port, starts the server, and sees its answers |
//! | `control` | what the agent and a proxy tell each other |
//! | `validating` | has a server answer a validation set |
//! | `distribution`, `drift` | answers in a few numbers, and how far these have moved |

#[cfg(target_os = "linux")]
mod client;
#[cfg(target_os = "linux")]
pub(crate) mod control;
pub mod distribution;
pub(crate) mod drift;
#[cfg(target_os = "linux")]
pub mod proxy;
#[cfg(target_os = "linux")]
pub(crate) mod validating;
