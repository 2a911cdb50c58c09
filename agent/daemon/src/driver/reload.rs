//! Applies a changed configuration, as far as that is possible without a restart.

use std::collections::BTreeSet;

use groundswell_protocol::trust::names::ComponentName;

use super::Agent;
use super::start::yield_on;
use crate::config::Config;
use crate::control::api::Reloaded;
use crate::courtesy::Line;

/// Configuration fields that limit transfer bandwidth.
const OF_TRANSFER: [&str; 3] = ["transfer", "upload_bytes_per_second", "download_bytes_per_second"];

impl Agent {
    /// Applies `config`. Returns which settings changed and which need a restart.
    pub(super) fn reload(&mut self, config: &Config) -> Reloaded {
        let (mut changed, mut restart) = (Vec::new(), Vec::new());
        let differs = |field: &&String| self.config.written.get(*field) != config.written.get(*field);
        let fields: BTreeSet<&String> = self.config.written.keys().chain(config.written.keys()).collect();
        let fields: Vec<String> = fields.into_iter().filter(differs).cloned().collect();
        for field in fields {
            match field.as_str() {
                "component" => {}
                of_transfer if OF_TRANSFER.contains(&of_transfer) => {
                    self.config.transfer = config.transfer.clone();
                    match config.written.get(&field) {
                        Some(value) => drop(self.config.written.insert(field.clone(), value.clone())),
                        None => drop(self.config.written.remove(&field)),
                    }
                    changed.push(field);
                }
                _ => restart.push(field),
            }
        }
        if !changed.is_empty() {
            self.go_by_transfer();
        }
        let named = |name: &ComponentName| format!("component {name}");
        changed.extend(self.components.configure(&config.components).iter().map(named));
        let (before, after) = (self.config.component_names(), config.component_names());
        restart.extend(after.difference(&before).map(|name| format!("{} (new)", named(name))));
        restart.extend(before.difference(&after).map(|name| format!("{} (gone)", named(name))));
        tracing::info!(?changed, ?restart, "Reloaded the configuration.");
        Reloaded { changed, restart }
    }

    fn go_by_transfer(&mut self) {
        self.schedule = self.config.transfer.clone();
        self.mind_the_caps();
        // Stop the old background limit first, so that it cannot override the new one.
        self.courtesy = None;
        let _ = self.transfer.leave_room(None);
        let yields = self.config.transfer.yields();
        self.courtesy =
            yields.map(|on| yield_on(Line::new(on.interface.clone()), &self.link, &self.transfer));
    }
}
