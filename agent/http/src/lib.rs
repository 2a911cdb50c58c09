//! Requests to other servers, and the memory that a listener may give to those that it receives.

pub mod budget;
pub mod post;
pub mod secret;
pub mod tls;
