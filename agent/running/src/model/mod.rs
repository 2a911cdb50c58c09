//! What is special about a model's server. `component::model` decides when each part is used.
//!
//! | module | job |
//! |---|---|
//! | [`proxy`] | the process that takes the port, starts the server, and sees its answers |
//! | `control` | what the agent and a proxy tell each other |
//! | `validating` | has a server answer a validation set |
//! | `distribution`, `drift` | answers in a few numbers, and how far these have moved |

mod client;
pub mod control;
pub mod distribution;
pub mod drift;
pub mod proxy;
pub mod validating;
