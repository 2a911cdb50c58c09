//! The commands that need no agent.

mod commands;
mod delta;
mod keys;
