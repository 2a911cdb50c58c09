//! Applies a changed configuration, as far as that is possible without a restart.

use std::collections::BTreeSet;

use groundswell_api::messages::ReloadOutcome;
use groundswell_config::Config;
use groundswell_network::courtesy::Uplink;
use groundswell_network::streams::start_background_limit;
use groundswell_protocol::trust::names::ComponentName;

use super::Agent;

/// Configuration fields that limit transfer bandwidth.
const TRANSFER_FIELDS: [&str; 3] = ["transfer", "upload_bytes_per_second", "download_bytes_per_second"];

impl Agent {
    /// Applies `config`. Returns which settings changed and which need a restart.
    pub(super) fn reload(&mut self, config: &Config) -> ReloadOutcome {
        let mut changed = Vec::new();
        let mut restart = Vec::new();
        let differs = |field: &&String| self.config.raw.get(*field) != config.raw.get(*field);
        let fields: BTreeSet<&String> = self.config.raw.keys().chain(config.raw.keys()).collect();
        let fields: Vec<String> = fields.into_iter().filter(differs).cloned().collect();
        for field in fields {
            match field.as_str() {
                "component" | "maintenance" => {}
                "allow" if self.config.allow.is_some() && config.allow.is_some() => {
                    self.adopt_raw(config, &field);
                    changed.push(field);
                }
                "receiver" | "notifications" | "traces" => {
                    self.adopt_raw(config, &field);
                    changed.push(field);
                }
                live if TRANSFER_FIELDS.contains(&live)
                    || ["device", "log_readers", "prometheus"].contains(&live) =>
                {
                    self.config.prometheus.clone_from(&config.prometheus);
                    self.components.shared.machine.set_prometheus(config.prometheus.clone());
                    self.config.log_readers.clone_from(&config.log_readers);
                    self.config.transfer = config.transfer.clone();
                    self.config.device = config.device;
                    self.adopt_raw(config, &field);
                    changed.push(field);
                }
                _ => restart.push(field),
            }
        }
        if !changed.is_empty() {
            self.apply_transfer_config();
        }
        self.reporting.notifier.configure(config.notifications.clone());
        self.reporting.tracer.configure(config.traces.clone());
        groundswell_secrets::mask::follow_files(config.secret_files());
        self.take_snapshot_soon();
        let named = |name: &ComponentName| format!("component {name}");
        changed.extend(self.components.configure(config).iter().map(named));
        if !self.is_drill {
            let jobs = self.maintenance.configure(&config.maintenance);
            changed.extend(jobs.iter().map(|job| format!("maintenance {job}")));
            self.config.maintenance.clone_from(&config.maintenance);
            self.review_maintenance();
        }
        let before = self.config.component_names();
        let after = config.component_names();
        let takes_all = self.config.allow.is_some() && config.allow.is_some();
        if !takes_all {
            restart.extend(after.difference(&before).map(|name| format!("{} (new)", named(name))));
            restart.extend(before.difference(&after).map(|name| format!("{} (gone)", named(name))));
        }
        let agent = |config: &Config| {
            config.components.iter().find(|component| component.agent).map(|component| component.name.clone())
        };
        if agent(&self.config) != agent(config) {
            restart.push("agent".to_owned());
        } else if takes_all {
            // For the components that it takes from now on.
            self.config.components.clone_from(&config.components);
            self.config.allow.clone_from(&config.allow);
        }
        tracing::info!(?changed, ?restart, "Reloaded the configuration.");
        ReloadOutcome { changed, restart }
    }

    fn adopt_raw(&mut self, config: &Config, field: &str) {
        match config.raw.get(field) {
            Some(value) => drop(self.config.raw.insert(field.to_owned(), value.clone())),
            None => drop(self.config.raw.remove(field)),
        }
    }

    fn apply_transfer_config(&mut self) {
        self.schedule = self.config.transfer.clone();
        self.update_device();
        self.update_caps();
        // Stop the old background limit first, so that it cannot override the new one.
        self.background_limit = None;
        let _ = self.transfer.set_background_limit(None);
        let yields = self.config.transfer.yields();
        self.background_limit = yields
            .map(|on| start_background_limit(Uplink::new(on.interface.clone()), &self.link, &self.transfer));
    }
}
