//! Releases as files on the operator's machine: builds, bundles, reviews and signs them, and carries them to machines
//! without a network. [`crate::publishing`] takes them to the fleet.

pub mod build;
pub mod bundle;
pub mod export;
pub mod import;
pub mod overlays;
pub mod plan;
pub mod review;
pub mod scratch;
pub mod sign;

use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::problem::Problem;

use crate::catalog::newest_documents;
use crate::daemon::Daemon;

/// Returns the fleet's documents for a command that signs and seals nothing, so that the agent's will do where there is
/// no fleet directory.
fn fleet_documents(directory: &FleetDirectory, daemon: Option<&Daemon>) -> Result<FleetBundle, Problem> {
    match (directory.read_bundle(), daemon) {
        (Ok(local), Some(daemon)) => newest_documents(local, daemon),
        (Ok(local), None) => Ok(local),
        (Err(problem), _) if directory.bundle_path().exists() => Err(problem),
        (Err(_), Some(daemon)) => daemon.bundle(),
        (Err(problem), None) => {
            let todo = "name the fleet directory with --dir or an agent with --agent; `swell fleet init` creates a \
                new fleet";
            Err(Problem { todo: todo.to_owned(), ..problem })
        }
    }
}
