//! The contract of `Runner`, tested on the runner that `SWELL_TEST_RUNNER` names: `agent` (the default) or `systemd`.
//!
//! `tests/systemd/run` does the latter in a container. Do not set it on a machine that matters: the tests restart D-Bus.

mod commands;
mod existing_units;
mod fixture;
mod instances;
mod sockets;
mod units;
