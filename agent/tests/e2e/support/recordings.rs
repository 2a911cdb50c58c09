//! Finds agents' recordings and replays them through the protocol core.

use std::path::PathBuf;

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Recipe;
use groundswell_protocol::recording::{Effect, replay};

use super::Machine;

/// Makes the machine's next agents record themselves. Its fleet replays the recordings at the end of the test.
pub(crate) fn enable(machine: &mut Machine) {
    // The slash at the end makes the agent create a folder.
    machine.command = format!("agent --record {}/recordings/", machine.name());
}

/// A machine's recording files, oldest first.
pub(crate) fn list(machine: &Machine) -> Vec<PathBuf> {
    let Ok(listed) = std::fs::read_dir(machine.folder().join("recordings")) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = listed.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    paths
}

/// The recipe of every fetch that a machine started for `rollout`. Its agent may still be running.
pub(crate) fn recipes(machine: &Machine, rollout: RolloutId) -> Vec<Recipe> {
    let mut recipes = Vec::new();
    for path in list(machine) {
        let recording = std::fs::read(path).expect("a recording");
        let played = replay(&recording, |_, _, effects| {
            for effect in &effects.list {
                if let Effect::Fetch { work, .. } = effect
                    && work.rollout == rollout
                {
                    recipes.push(work.recipe.clone());
                }
            }
        });
        played.expect("a recording of this build");
    }
    recipes
}

/// Replays all recordings of these machines. Panics at the first that is unreadable or replays differently.
pub(crate) fn replay_all(machines: &[Machine]) {
    for path in machines.iter().flat_map(list) {
        let name = path.display();
        let recording = std::fs::read(&path).unwrap_or_else(|error| panic!("{name}: {error}"));
        let replayed = replay(&recording, |_, _, _| {}).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert!(replayed.difference.is_none(), "{name} replays differently: {:#?}", replayed.difference);
    }
}
