//! How a command talks to the person who runs it: output, errors, questions and progress.
//!
//! A command returns a [`screen::CommandOutput`] or a `Problem`, and a [`screen::Screen`] prints either as text
//! or as JSON. Standard output carries only the result; errors, questions and progress go to standard error.
//!
//! # Modules
//! | module | contents |
//! |---|---|
//! | [`screen`] | a command's result; colour, tables, and making untrusted text safe; start here |
//! | [`failure`] | exit codes, and errors as text and JSON |
//! | [`prompt`] | notes, questions, confirmations and passphrases |
//! | [`progress`] | bars and spinners; a screen as the observer of a library |
//!
//! # What is deliberately absent
//! Nothing here knows a particular command, reads the fleet directory or contacts an agent.

pub mod failure;
pub mod progress;
pub mod prompt;
pub mod screen;
