//! What a machine knows of a trouble's cause, as data from which readers choose their advice.

use groundswell_protocol::facts::BehindReason;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use serde::{Deserialize, Serialize};

/// How many components a trouble names as used.
pub const USES_MAX: usize = 16;

/// Why neither a start nor a restart would mend a trouble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The program keeps ending or cannot be started, and the agent keeps trying.
    CannotRun,
    /// The machine refuses the release, or cannot fetch or build it.
    CannotInstall,
    AgentTooOld,
    /// The service may not start on the data that its machine has.
    DataHeld,
    /// One that a later agent has added.
    #[serde(other)]
    Other,
}

impl Obstacle {
    pub fn of_lag(reason: BehindReason) -> Option<Self> {
        match reason {
            BehindReason::Blocked => Some(Self::CannotInstall),
            BehindReason::AgentTooOld => Some(Self::AgentTooOld),
            _ => None,
        }
    }
}

/// Returns the components in a definition's `[needs]`, and those whose names in the fleet stand in its variables.
/// Its settings are left out, since their health follows that of their reader.
pub fn used_components(definition: &Definition) -> Vec<ComponentName> {
    let mut used: Vec<_> = definition.needs.iter().map(|need| need.component.clone()).collect();
    for value in definition.environment.values() {
        used.extend(hosts_in(value));
    }
    used.sort();
    used.dedup();
    used.truncate(USES_MAX);
    used
}

fn hosts_in(text: &str) -> Vec<ComponentName> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter));
    words.filter_map(component_of_host).collect()
}

fn component_of_host(host: &str) -> Option<ComponentName> {
    let mut name = host.trim_end_matches('.').strip_suffix(".swell.internal")?;
    if let Some(with_ring) = name.strip_suffix(".ring") {
        name = with_ring.rsplit_once('.')?.0;
    }
    ComponentName::new(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fleets_own_host_names_count() {
        let text = "postgres://ann:pw@db.swell.internal:5432/shop,cache.live.ring.swell.internal mail.swell.internal.example";
        assert_eq!(hosts_in(text), ["db", "cache"].map(|name| ComponentName::new(name).unwrap()));
    }
}
