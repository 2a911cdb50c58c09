//! A fleet from its founding to its loss, on real agents and only through the command line.

mod absent_machines;
mod access;
mod approvals_and_pins;
mod at_a_glance;
mod devices;
mod dry_runs;
mod exports;
mod failover;
mod few_links;
mod homes;
mod importing_state;
mod incomplete_state;
mod joining;
mod large_files;
mod limited_keys;
mod lost_state;
mod machine_faults;
mod many_devices;
mod migration_snapshots;
mod missed_releases;
mod moving_state;
mod on_call;
mod on_call_at_scale;
mod one_process;
mod own_voters;
mod proxies;
mod recovery;
mod relabelled;
mod relays;
mod remembered_agent;
mod remote;
mod retirement;
mod s3;
mod self_update;
mod serving_again;
mod stand_ins;
mod standing_orders;
mod undeclared_state;
mod unknown_versions;

use crate::support::{Fleet, SLEEPS};

/// Releases `web`, which runs a shell script and then sleeps, and waits until every machine that runs has it.
#[track_caller]
fn release_web(fleet: &Fleet, version: &str, script: &str, definition: &str) {
    fleet.release("web", version, &format!("{script}\n{SLEEPS}"), definition);
}
