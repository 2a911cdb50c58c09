//! `component.toml`: how a component runs. It is signed with each release.

mod model;

pub use model::*;
