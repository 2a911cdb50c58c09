//! What is special about a model's server. The model's driver decides when each part is used.
//!
//! | module | job |
//! |---|---|
//! | [`proxy`] | the process that takes the port, starts the server, and sees its answers |
//! | `control` | what the agent and a proxy tell each other |
//! | `validating` | has a server answer a validation set |
//! | `distribution` | answers in a few numbers |

mod client;
pub mod control;
pub mod distribution;
pub mod proxy;
pub mod validating;
