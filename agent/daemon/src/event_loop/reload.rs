//! Applies a changed configuration, as far as that is possible without a restart.

use std::collections::BTreeSet;

use groundswell_api::messages::ReloadOutcome;
use groundswell_config::Config;
use groundswell_protocol::trust::names::ComponentName;

use super::Agent;

impl Agent {
    /// Applies `new`. Returns which settings changed and which need a restart.
    pub(super) fn reload(&mut self, new: &Config) -> ReloadOutcome {
        let mut outcome = self.adopt_fields(new);
        if !outcome.changed.is_empty() {
            self.apply_transfer_config();
        }
        self.reporting.configure(new);
        self.fronts.configure(new);
        self.shared.backups.configure(new);
        groundswell_secrets::mask::follow_files(new.secret_files());
        self.reporting.take_snapshot_soon(&self.node);

        for name in self.components.configure(new) {
            outcome.changed.push(format!("component {name}"));
        }
        if !self.process.is_drill {
            for job in self.maintenance.configure(&new.maintenance) {
                outcome.changed.push(format!("maintenance {job}"));
            }
            self.config.maintenance.clone_from(&new.maintenance);
            self.review_maintenance();
        }
        outcome.restart.extend(self.adopt_component_list(new));

        tracing::info!(changed = ?outcome.changed, restart = ?outcome.restart, "Reloaded the configuration.");
        outcome
    }

    /// Takes over those top-level fields that differ and may change while the agent runs.
    fn adopt_fields(&mut self, new: &Config) -> ReloadOutcome {
        let mut fields: BTreeSet<String> = self.config.raw.keys().chain(new.raw.keys()).cloned().collect();
        fields.retain(|field| self.config.raw.get(field) != new.raw.get(field));

        let mut outcome = ReloadOutcome { changed: Vec::new(), restart: Vec::new() };
        for field in fields {
            match field.as_str() {
                // Their entries are compared one by one.
                "component" | "maintenance" => continue,
                // Later steps of the reload apply these.
                "receiver" | "notifications" | "traces" | "acme_binding" => {}
                "backup" => self.config.backup.clone_from(&new.backup),
                "allow" if both_take_all(&self.config, new) => {}
                "front" => self.config.front.clone_from(&new.front),
                "run_keys" => self.config.run_keys.clone_from(&new.run_keys),
                "transfer"
                | "upload_bytes_per_second"
                | "download_bytes_per_second"
                | "device"
                | "log_readers"
                | "prometheus" => {
                    self.config.transfer = new.transfer.clone();
                    self.config.device = new.device;
                    self.config.log_readers.clone_from(&new.log_readers);
                    self.config.prometheus.clone_from(&new.prometheus);
                    self.components.shared.machine.set_prometheus(new.prometheus.clone());
                }
                _ => {
                    outcome.restart.push(field);
                    continue;
                }
            }
            match new.raw.get(&field) {
                Some(value) => self.config.raw.insert(field.clone(), value.clone()),
                None => self.config.raw.remove(&field),
            };
            outcome.changed.push(field);
        }
        outcome
    }

    fn apply_transfer_config(&mut self) {
        self.uplink.schedule = self.config.transfer.clone();
        self.update_device();
        self.uplink.update_caps();
        self.uplink.restart_yielding(&self.config.transfer);
    }

    /// Takes over which components the machine has, if it can. Returns the changes that need a restart.
    fn adopt_component_list(&mut self, new: &Config) -> Vec<String> {
        let mut restart = Vec::new();
        let takes_all = both_take_all(&self.config, new);
        if !takes_all {
            let before = self.config.component_names();
            let after = new.component_names();
            restart.extend(after.difference(&before).map(|name| format!("component {name} (new)")));
            restart.extend(before.difference(&after).map(|name| format!("component {name} (gone)")));
        }

        if agent_component(&self.config) != agent_component(new) {
            restart.push("agent".to_owned());
        } else if takes_all {
            // These settings are for the components that it takes from now on.
            self.config.components.clone_from(&new.components);
            self.config.allow.clone_from(&new.allow);
        }
        restart
    }
}

/// With `allow`, a machine also takes components that its configuration does not name.
fn both_take_all(old: &Config, new: &Config) -> bool {
    old.allow.is_some() && new.allow.is_some()
}

/// Returns the component by which the agent updates itself.
fn agent_component(config: &Config) -> Option<&ComponentName> {
    config.components.iter().find(|component| component.agent).map(|component| &component.name)
}
