//! `swell-sim list`: prints the shipped scenarios and their descriptions.

use clap::Args;
use groundswell_simulator::scenario::catalogue;

use super::{CliError, print_json, print_line};

#[derive(Args)]
pub(crate) struct List {
    /// Prints one JSON object.
    #[arg(long)]
    json: bool,
}

impl List {
    pub(crate) fn print(&self) -> Result<u8, CliError> {
        let scenarios: Vec<_> =
            catalogue::names().into_iter().filter_map(|name| catalogue::find(name, None)?.ok()).collect();
        if self.json {
            let list: Vec<_> = scenarios
                .iter()
                .map(|scenario| serde_json::json!({ "name": scenario.name, "about": scenario.about, "nodes": scenario.nodes }))
                .collect();
            print_json(&serde_json::json!({ "scenarios": list }));
            return Ok(0);
        }
        let width = scenarios.iter().map(|scenario| scenario.name.len()).max().unwrap_or(0);
        for scenario in scenarios {
            print_line(&format!("{:<width$}  {}", scenario.name, scenario.about));
        }
        Ok(0)
    }
}
