//! How a command talks to the person who runs it: output, errors, questions and progress.
//!
//! A command returns a [`screen::CommandOutput`] or a [`failure::CliError`], and a [`screen::Screen`] prints either as text
//! or as JSON. Standard output carries only the result; errors, questions and progress go to standard error.
//!
//! # Modules
//! | module | contents |
//! |---|---|
//! | [`screen`] | a command's result; colour, tables, and making untrusted text safe; start here |
//! | [`failure`] | the error of every command, and the exit codes |
//! | [`prompt`] | notes, questions, confirmations and passphrases |
//! | [`diagnostics`] | notes and errors in a form that a parent `swell` can tell apart |
//! | [`progress`] | bars and spinners |
//! | [`labels`] | machines' labels as people write them |
//! | [`clock`] | dates of expiry, and local time |
//! | [`runtime`] | the async runtime that a command starts |
//!
//! # What is deliberately absent
//! Nothing here knows a particular command, reads the fleet directory or contacts an agent.

pub mod clock;
pub mod diagnostics;
pub mod failure;
pub mod labels;
pub mod progress;
pub mod prompt;
pub mod runtime;
pub mod screen;
