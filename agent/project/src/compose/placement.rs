//! The machines that a service names, by the labels in `deploy.placement.constraints`.

use std::collections::BTreeMap;

use groundswell_protocol::trust::manifest::Select;
use groundswell_release::labels::{LabelKey, parse_label};
use serde_json::Value;

use super::keys::{Keys, text_of};

/// Which machines a service asks for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The labels that its machines must have, by their keys as they are written.
    pub(super) labels: BTreeMap<String, String>,
    /// It is meant for several machines, although each has state of its own.
    pub is_global: bool,
    /// `x-swell` has the fleet choose its machines.
    pub has_replicas: bool,
    pub has_failover: bool,
    /// Its `deploy.replicas`, which Swarm counts over all machines.
    pub swarm_replicas: Option<u64>,
}

/// Returns the values that an audience allows for a label. An empty list allows any.
fn values_of<'a>(audience: &'a mut Select, key: &str) -> Option<&'a mut Vec<String>> {
    Some(match key.parse().ok()? {
        LabelKey::Zone => &mut audience.zones,
        LabelKey::Ring => &mut audience.rings,
        LabelKey::Class => &mut audience.classes,
        LabelKey::Own(key) => audience.labels.entry(key).or_default(),
    })
}

/// Undoes [`Placement::narrow`] for the labels with these keys.
pub fn without(mut audience: Select, keys: &[String]) -> Select {
    for key in keys {
        if let Some(values) = values_of(&mut audience, key) {
            values.clear();
        }
    }
    audience.labels.retain(|_, values| !values.is_empty());
    audience
}

/// Returns the key and the value of a constraint like `node.labels.role == db`.
fn parse_constraint(text: &str) -> Option<(&str, &str)> {
    let (key, value) = text.trim().strip_prefix("node.labels.")?.split_once("==")?;
    Some((key.trim(), value.trim().trim_matches(['"', '\''])))
}

impl Placement {
    /// Reads `mode` and `placement` from a service's `deploy` table.
    pub(super) fn take(deploy: &mut Keys<'_>) -> Self {
        let mode = deploy.text("mode");
        if mode.as_ref().is_some_and(|mode| mode.ends_with("-job")) {
            deploy.refuse("mode", "write `restart: on-failure` for a service that completes");
        }

        let mut placement = deploy.table("placement");
        let mut labels = BTreeMap::new();
        placement.note_unused(&["preferences"], "it runs on every machine that has the labels");
        for mut constraint in placement.tables("constraints", "text") {
            let text = constraint.text("text").unwrap_or_default();
            let Some((key, value)) = parse_constraint(&text) else {
                constraint.refuse("", "machines are chosen by label, like `node.labels.role == db`; `swell fleet enrol MACHINE --labels role=db` gives one");
                continue;
            };
            match key.parse::<LabelKey>().and_then(|_| parse_label(value)) {
                Ok(value) if labels.get(key).is_some_and(|other| *other != value) => {
                    constraint.refuse("", "no machine has two values of one label");
                }
                Ok(value) => {
                    labels.insert(key.to_owned(), value);
                }
                Err(why) => constraint.refuse("", why.to_string()),
            }
        }
        Self { labels, is_global: mode.is_some_and(|mode| mode == "global"), ..Self::default() }
    }

    /// Adds what the service's `model` says of its number.
    pub(super) fn with_counts(mut self, model: &Value) -> Self {
        let extension = &model["x-swell"];
        let replicas = &extension["replicas"];
        let has_count = !replicas.is_null() && replicas != "" && replicas != "all";
        self.is_global |= replicas == "all";
        self.has_replicas = has_count || text_of(&extension["exclusive"]) == "true";
        self.has_failover = !extension["state"]["failover"].is_null();
        self.swarm_replicas = model["deploy"]["replicas"].as_u64();
        self
    }

    /// Whether the file leaves open on how many machines it runs.
    pub fn may_have_home(&self) -> bool {
        !self.is_global && !self.has_replicas
    }

    /// Narrows an audience to the machines with these labels. Returns `None` if it excludes them all.
    pub fn narrow(&self, mut audience: Select) -> Option<Select> {
        for (key, value) in &self.labels {
            let allowed = values_of(&mut audience, key)?;
            if !allowed.is_empty() && !allowed.contains(value) {
                return None;
            }
            *allowed = vec![value.clone()];
        }
        Some(audience)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_extension_counts_machines() {
        let of = |model: Value| Placement::default().with_counts(&model);
        let swarm = of(json!({ "deploy": { "replicas": 1 } }));
        assert!(swarm.may_have_home() && swarm.swarm_replicas == Some(1));
        assert!(of(json!({ "x-swell": { "replicas": 2 } })).has_replicas);
        assert!(of(json!({ "x-swell": { "replicas": "all" } })).is_global);
    }
}
