//! How a command talks to the person who runs it: output, errors, questions and progress.
//!
//! A command returns a [`screen::CommandOutput`] or a [`failure::CliError`], and a [`screen::Screen`] prints either as text
//! or as JSON.

pub mod clock;
pub mod failure;
pub mod labels;
pub mod progress;
pub mod prompt;
pub mod runtime;
pub mod screen;
