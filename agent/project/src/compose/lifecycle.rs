//! Translates `restart`, `healthcheck` and `expose`: whether a service runs for ever or completes, when it is ready, and
//! what happens when it fails.

use groundswell_release::image::HealthCheck;
use toml_edit::{Item, Value};

use super::keys::Keys;
use super::translation::Translation;
use crate::image::defaults::{self, section};

/// Compose ends no container for starting slowly, and one that is ended in a migration may leave data that no version
/// can read. So a start gets at least this long. One that exits still fails at once.
const START_MS: u64 = 10 * 60_000;

/// What `restart` and `deploy.restart_policy` say together.
struct RestartPolicy {
    /// When to restart, such as `always`. It is empty if the service does not say.
    condition: String,
    attempts_max: Option<u16>,
}

impl RestartPolicy {
    fn take(keys: &mut Keys<'_>, deploy: &mut Keys<'_>) -> Self {
        let restart = keys.text("restart").unwrap_or_default();
        let (condition, attempts) = match restart.split_once(':') {
            Some((condition, attempts)) => (condition, attempts.parse().ok()),
            None => (restart.as_str(), None),
        };

        let mut policy = deploy.table("restart_policy");
        policy.note_unused(&["delay", "window"], "the pause grows with each restart");
        let default_condition = if policy.is_empty() { condition } else { "any" };
        Self {
            condition: policy.text("condition").unwrap_or(default_condition.to_owned()),
            attempts_max: policy.number("max_attempts").or(attempts).filter(|attempts| *attempts > 0),
        }
    }

    fn always_restarts(&self) -> bool {
        matches!(self.condition.as_str(), "always" | "unless-stopped" | "any")
    }
}

/// The image's health check, with what the service changes.
struct Health {
    check: HealthCheck,
    /// Whether its command comes from the Compose file, and not from the image.
    has_own_test: bool,
}

impl Translation<'_> {
    /// Decides whether the service completes or serves. Its command and its ports must have been taken.
    pub(super) fn take_lifecycle(&mut self, keys: &mut Keys<'_>, deploy: &mut Keys<'_>) {
        let restart = RestartPolicy::take(keys, deploy);
        let exposed = self.take_exposed_ports(keys);
        let health = self.take_healthcheck(keys);
        self.add_healing(keys, &restart);

        if self.project.is_job(&self.service.name) {
            if health.has_own_test {
                keys.note("healthcheck", "it has no effect, since others wait for this service to complete");
            }
            self.set_in_container("completes", "must".into());
            return;
        }
        self.is_server =
            !exposed.is_empty() || self.is_behind_traefik() || self.project.is_needed(&self.service.name);

        self.allow_slow_start(&health);

        let runs_for_ever =
            restart.always_restarts() || self.has_ports || health.has_own_test || !exposed.is_empty();
        if !runs_for_ever {
            self.set_in_container("completes", "may".into());
            return;
        }

        self.add_probe(&health);
        if (!self.has_ports || self.is_behind_traefik()) && !exposed.is_empty() {
            // It is ready once it listens on any of these, and may open only those that it publishes.
            let mut ports: Vec<i64> = exposed.into_iter().map(i64::from).collect();
            for (_, port) in section(&mut self.definition, "ports").iter() {
                if let Some(inside) = port.get("inside").and_then(Item::as_integer)
                    && !ports.contains(&inside)
                {
                    ports.push(inside);
                }
            }
            self.set_in_container("expose", Value::from_iter(ports));
        }
    }

    /// Returns the ports of Traefik's labels, else of `expose`, or else those of the image.
    fn take_exposed_ports(&self, keys: &mut Keys<'_>) -> Vec<u16> {
        let ranges = keys.list("expose").unwrap_or_default();
        let routed = self.traefik_ports();
        if !routed.is_empty() {
            return routed;
        }
        let exposed: Vec<u16> = ranges.iter().filter_map(|range| first_port(range)).collect();
        // A worker often has the image of a server.
        let is_worker =
            self.has_own_command && !self.is_behind_traefik() && !self.project.is_needed(&self.service.name);
        if exposed.is_empty() && !is_worker {
            return self.image.ports("tcp");
        }
        exposed
    }

    fn take_healthcheck(&self, keys: &mut Keys<'_>) -> Health {
        let mut table = keys.table("healthcheck");
        let mut check = self.image.healthcheck.clone().unwrap_or_default();
        for (key, field) in [
            ("interval", &mut check.interval),
            ("timeout", &mut check.timeout),
            ("start_period", &mut check.start_period),
        ] {
            if let Some(time) = table.time(key) {
                *field = time.as_nanos().try_into().unwrap_or(u64::MAX);
            }
        }
        table.note_unused(&["start_interval"], "a starting container is checked every half second");
        check.retries = table.number("retries").unwrap_or(check.retries);

        let test = table.list("test").filter(|test| !test.is_empty());
        let names_test = test.is_some();
        check.test = test.or(check.test);
        if table.flag("disable") == Some(true) {
            check.test = None;
        }
        let has_own_test = names_test && defaults::command_of(&check).is_some();
        Health { check, has_own_test }
    }

    fn add_healing(&mut self, keys: &Keys<'_>, restart: &RestartPolicy) {
        let (restarts, then) = match (restart.condition.as_str(), restart.attempts_max) {
            ("", _) => return,
            ("no" | "none" | "false", _) => (Some(0), "stop"),
            (_, Some(attempts)) => (Some(attempts), "stop"),
            ("always" | "unless-stopped" | "any" | "on-failure", None) => (None, "repair"),
            _ => {
                keys.refuse("restart", "it is no, always, on-failure or unless-stopped");
                return;
            }
        };
        let heal = section(&mut self.definition, "heal");
        heal.insert("then", Value::from_iter([then]).into());
        if let Some(restarts) = restarts {
            heal.insert("restarts", i64::from(restarts).into());
        }
    }

    /// Sets `within`, unless `x-swell` does. Without a port or a probe it stays short, since it then only ends the wait
    /// for a port that the image exposes, and may never open.
    fn allow_slow_start(&mut self, health: &Health) {
        let has_check = defaults::command_of(&health.check).is_some();
        let has_proxy =
            section(&mut self.definition, "ports").iter().any(|(_, port)| port.get("opened_by").is_none());
        // Traefik itself has such labels too, often with a port that nothing opens.
        let is_routed = !self.has_ports && !self.traefik_ports().is_empty();
        if !has_check && !has_proxy && !is_routed && !self.definition.contains_key("ready") {
            return;
        }
        let within_ms = START_MS.max(defaults::unhealthy_after_ms(&health.check));
        section(&mut self.definition, "ready")
            .entry("within")
            .or_insert(defaults::duration_value(within_ms).into());
    }

    fn add_probe(&mut self, health: &Health) {
        let Some(mut command) = defaults::command_of(&health.check) else { return };
        if health.has_own_test {
            // `/bin/sh -c` is not in the file, so it would be sealed too.
            let uses_shell = health.check.test.as_ref().is_some_and(|test| test[0] == "CMD-SHELL");
            let from_file = command.split_off(if uses_shell { 2 } else { 0 });
            command.extend(self.sealing.seal_command("check", &from_file));
        }
        // It gets no `[live]` probe, since Compose restarts nothing for its health.
        defaults::add_ready_probe(&mut self.definition, &health.check, &command);
    }
}

/// Returns the first port of a range like `8000-8010/tcp`, or of a single one.
pub(super) fn first_port(range: &str) -> Option<u16> {
    range.trim_end_matches("/tcp").split('-').next()?.parse().ok()
}
