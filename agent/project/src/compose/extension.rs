//! Translates a service's `x-swell` block, which has those keys of a definition that Compose has no word for.
//!
//! They are copied into the definition, whose own parser checks them. The later steps fill in only what they leave open.

use groundswell_release::diagnostics::Diagnostic;
use groundswell_release::nearest::nearest;
use serde_json::Value as Json;
use toml_edit::{InlineTable, Value};

use super::Compose;
use super::keys::{EXTENSION, Keys, text_of};
use super::translation::Translation;
use crate::image::defaults::section;

/// All but `from` and `port` are keys of a definition.
const KEYS: [&str; 18] = [
    "exclusive",
    "from",
    "hooks",
    "host",
    "https",
    "instances",
    "live",
    "metrics",
    "placement",
    "port",
    "ready",
    "replicas",
    "retry_on_old_version",
    "scaling",
    "state",
    "switch",
    "tasks",
    "trusted_proxies",
];

impl Compose {
    pub(super) fn extension_of(&self, service: &str) -> &Json {
        &self.model["services"][service][EXTENSION]
    }

    /// Returns whether the fleet chooses some of the service's machines to run it.
    fn has_replicas(&self, service: &str) -> bool {
        self.services.iter().any(|own| own.name == service && own.placement.has_replicas)
    }

    /// Returns whether `other` may run on a machine that gets no replica of `service`.
    pub fn may_be_placed_apart(&self, service: &str, other: &str) -> bool {
        if service == other || !self.has_replicas(service) {
            return false;
        }
        match &self.extension_of(other)["placement"]["beside"] {
            Json::Array(names) => names.iter().all(|name| name != service),
            name => name != service,
        }
    }
}

impl Translation<'_> {
    pub(super) fn take_extension(&mut self, keys: &mut Keys<'_>) {
        let Some(block) = keys.take(EXTENSION) else { return };
        self.refuse_dropped_keys(keys, &block);
        let Json::Object(entries) = block else {
            keys.refuse(EXTENSION, "it holds keys, such as `replicas: 3`");
            return;
        };
        for (key, written) in &entries {
            let key = key.as_str();
            if !KEYS.contains(&key) {
                keys.refuse_below(&[EXTENSION, key], hint_for_unknown(key));
                continue;
            }
            // The steps for ports read the first two, and `all` is another way to write `mode: global`.
            if key == "from" || key == "port" || (key == "replicas" && written == "all") {
                continue;
            }
            match self.convert(&[key], written) {
                Some(Value::InlineTable(table)) => {
                    for (name, value) in table {
                        section(&mut self.definition, key).insert(&name, value.into());
                    }
                }
                Some(value) => self.definition[key] = value.into(),
                None => {}
            }
        }
    }

    /// Compose 2.26 replaces the whole block by that of an override file, which would drop a backup hook unnoticed.
    fn refuse_dropped_keys(&self, keys: &Keys<'_>, block: &Json) {
        let top = ["services", &self.service.name, EXTENSION].map(str::to_owned);
        for path in self.project.source_files.keys_below(&top) {
            let Some((key, above)) = path.split_last() else { continue };
            let table = above.iter().fold(block, |table, name| &table[name]);
            let merges_anchor = key == "<<";
            if table.is_object() && table.get(key).is_none() && !merges_anchor {
                let dropped = path.join(".");
                keys.refuse(
                    EXTENSION,
                    format!("Compose has dropped `{dropped}` of another file: repeat it here, or give it the value \"\" to do without it"),
                );
            }
        }
    }

    /// Returns a value as a definition writes it, or `None` if it is empty, as a variable that is not set leaves it.
    fn convert(&mut self, path: &[&str], written: &Json) -> Option<Value> {
        match written {
            Json::Null => None,
            Json::String(text) if text.is_empty() => None,
            Json::Object(entries) => {
                let mut table = InlineTable::new();
                for (key, inner) in entries {
                    let mut inner_path = path.to_vec();
                    inner_path.push(key);
                    if let Some(value) = self.convert(&inner_path, inner) {
                        table.insert(key.as_str(), value);
                    }
                }
                if table.is_empty() { None } else { Some(table.into()) }
            }
            Json::Array(_) | Json::String(_) if is_command(path) => Some(self.convert_command(path, written)),
            Json::Array(items) => Some(items.iter().filter_map(|item| self.convert(path, item)).collect()),
            Json::String(name) if matches!(path, ["placement", "beside" | "apart"]) => {
                let service = self.project.services.iter().find(|service| service.name == *name);
                Some(service.map_or(name.as_str(), |service| service.component.as_str()).into())
            }
            _ if is_text(path) => Some(text_of(written).into()),
            _ => Some(typed(&text_of(written))),
        }
    }

    /// Reads a command as Compose reads a health check, so a single text is a line for the shell.
    fn convert_command(&mut self, path: &[&str], written: &Json) -> Value {
        let mut command = Vec::new();
        let words: Vec<String> = if let Json::Array(words) = written {
            words.iter().map(text_of).collect()
        } else {
            command.extend(["/bin/sh".to_owned(), "-c".to_owned()]);
            vec![text_of(written)]
        };
        command.extend(self.sealing.seal_command(&path.join("-"), &words));
        Value::from_iter(command)
    }

    /// Refuses a mistake in the text of the definition, at the key of the block that it comes from, if there is one.
    pub(super) fn refuse_mistake(&self, keys: &Keys<'_>, definition: &str, mistake: &Diagnostic) {
        let mut path = key_on_line(definition, mistake.line.unwrap_or_default());
        let block = self.project.extension_of(&self.service.name);
        if path.first().is_none_or(|key| block.get(*key).is_none()) {
            keys.refuse("", format!("as a component, {}", mistake.what));
            return;
        }
        path.insert(0, EXTENSION);
        keys.refuse_below(&path, mistake.what.clone());
    }
}

fn is_command(path: &[&str]) -> bool {
    match path {
        ["hooks", name] => *name != "timeout",
        ["tasks", _] | ["tasks", _, "run"] | ["ready" | "live", "exec"] | [_, "queue", "command"] => true,
        _ => false,
    }
}

/// Returns whether a value is a name or a label, even if it looks like a number.
fn is_text(path: &[&str]) -> bool {
    matches!(path, ["host" | "https" | "placement", ..] | [_, "headers" | "port", ..])
}

/// Gives a value its type back, since Compose makes a text of whatever has a variable.
fn typed(text: &str) -> Value {
    if let Ok(flag) = text.parse::<bool>() {
        return flag.into();
    }
    if let Ok(number) = text.parse::<i64>() {
        return number.into();
    }
    match text.parse::<f64>() {
        Ok(number) if number.is_finite() => number.into(),
        _ => text.into(),
    }
}

/// Returns the table and the key on a line of a generated definition, which has one key a line.
fn key_on_line(definition: &str, number: usize) -> Vec<&str> {
    let mut table = None;
    let mut key = None;
    for line in definition.lines().take(number) {
        if let Some(heading) = line.strip_prefix('[') {
            table = heading.strip_suffix(']');
        }
        key = line.split_once(" = ").map(|(name, _)| name.trim_matches('"'));
    }
    table.into_iter().chain(key).collect()
}

fn hint_for_unknown(key: &str) -> String {
    let instead = match key {
        "backup" | "backups" | "snapshots" => "`state`, as in `state: { every: 5m }`",
        "cron" | "schedule" | "schedules" => "`tasks`, each with `run` and `schedule`",
        "readiness" => "`ready`",
        "run" => "the service's `command`",
        "needs" => "the service's `depends_on`",
        "grace" => "the service's `stop_grace_period`",
        "heal" => "the service's `restart`",
        "ports" => "the service's own key of that name, and `from` here for who may connect",
        "environment" | "image" | "secrets" | "user" | "volumes" => "the service's own key of that name",
        _ => {
            return match nearest(key, &KEYS) {
                Some(near) => format!("there is no such key: did you mean `{near}`?"),
                None => format!("there is no such key; there are {}", KEYS.join(", ")),
            };
        }
    };
    format!("there is no such key: use {instead}")
}
