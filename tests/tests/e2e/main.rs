//! End-to-end tests with real agent processes. They share one test binary so that concurrent fleets can be limited.

mod bases;
mod crashes;
mod demo;
mod folders;
mod halves;
mod lies;
mod limits;
mod orders;
mod released;
mod releases;
mod remembering;
mod room;
mod stolen;
mod trust;
