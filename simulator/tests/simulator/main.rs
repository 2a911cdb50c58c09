//! Tests of the simulator from outside. They are one program, so that it is linked once.

mod command_line;
mod fingerprints;
mod found;
mod shipped;
