//! Finds the other components that a definition says it uses.

use std::collections::BTreeSet;

use groundswell_protocol::trust::names::ComponentName;

use super::Definition;

impl Definition {
    /// Returns the components in its `[needs]`, and those whose names in the fleet stand in its variables.
    pub fn used_components(&self) -> BTreeSet<ComponentName> {
        let needed = self.needs.iter().map(|need| need.component.clone());
        needed.chain(self.environment.values().flat_map(|value| hosts_in(value))).collect()
    }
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
