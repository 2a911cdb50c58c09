//! A fleet from its founding to its loss, on real agents and only through the command line.

mod absent_machines;
mod approvals_and_pins;
mod devices;
mod exports;
mod fixture;
mod joining;
mod many_devices;
mod moving_state;
mod on_call;
mod on_call_at_scale;
mod proxies;
mod recovery;
mod relays;
mod remembered_agent;
mod remote;
mod self_update;
