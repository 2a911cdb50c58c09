//! Reads the tables of a resolved Compose project so that no key is lost: one that nobody takes is refused.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Map, Value};

/// The key of a service that holds what Compose has no word for.
pub(super) const EXTENSION: &str = "x-swell";

/// A refusal or a warning about one key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Remark {
    /// The keys that lead to it, from the top of the file.
    pub(super) path: Vec<String>,
    pub(super) why: String,
}

pub(super) type Remarks = RefCell<BTreeSet<Remark>>;

/// What was found wrong with a project. It is collected, so that the user sees all of it at once.
#[derive(Default)]
pub(super) struct Findings {
    /// These stop the deployment.
    pub(super) refusals: Remarks,
    /// These become warnings.
    pub(super) notes: Remarks,
}

/// A table that is being read. Reading a key removes it, and those that are left on drop are refused.
pub(super) struct Keys<'a> {
    unread: Map<String, Value>,
    path: Vec<String>,
    findings: &'a Findings,
}

/// Returns a string without its quotes, and any other value as JSON.
pub(super) fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn why_unsupported(key: &str) -> &'static str {
    match key {
        "ipv4_address" | "ipv6_address" | "link_local_ips" | "mac_address" | "ipam" => {
            "two versions run at once, so a container has no fixed address; use its service's name"
        }
        EXTENSION => "it belongs directly under a service",
        "volumes_from" => "name the volumes in both services",
        "external_links" => "only the project's own services have names here",
        "use_api_socket" => "mount the engine's socket under `volumes`",
        "post_start" | "pre_start" | "pre_stop" => "put that into the image's entrypoint",
        "internal" => "a network here always has a way out; remove the key if that will do",
        "driver_opts" | "driver" => "only the default is supported",
        "subpath" => "mount the whole volume, or give this part one of its own",
        _ => "it is not supported; remove it if the service can do without",
    }
}

impl<'a> Keys<'a> {
    pub(super) fn new(table: &Value, path: &[&str], findings: &'a Findings) -> Self {
        let unread = table.as_object().cloned().unwrap_or_default();
        Self { unread, path: path.iter().map(|&key| key.to_owned()).collect(), findings }
    }

    fn inner(&self, table: &Value, keys: &[&str]) -> Self {
        let mut path: Vec<&str> = self.path.iter().map(String::as_str).collect();
        path.extend(keys);
        Self::new(table, &path, self.findings)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.unread.is_empty()
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Value> {
        self.unread.remove(key).filter(|value| !value.is_null())
    }

    /// Accepts keys that have had their effect in Compose, or that have none there either.
    pub(super) fn skip(&mut self, keys: &[&str]) {
        for key in keys {
            self.take(key);
        }
    }

    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.take(key).map(|value| text_of(&value)).filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&mut self, key: &str) -> Option<bool> {
        self.text(key).map(|text| text == "true")
    }

    pub(super) fn number<T: std::str::FromStr>(&mut self, key: &str) -> Option<T> {
        let number = self.text(key)?.parse().ok();
        if number.is_none() {
            self.refuse(key, "this number cannot be used");
        }
        number
    }

    pub(super) fn time(&mut self, key: &str) -> Option<Duration> {
        let time = self.text(key)?.parse::<jiff::SignedDuration>().ok().and_then(|time| time.try_into().ok());
        if time.is_none() {
            self.refuse(key, "write a time like 1m30s");
        }
        time
    }

    /// Takes a list. A single text counts as a list, and a table as one of `KEY=VALUE`.
    pub(super) fn list(&mut self, key: &str) -> Option<Vec<String>> {
        Some(match self.take(key)? {
            Value::Array(items) => items.iter().map(text_of).collect(),
            Value::Object(items) => {
                items.iter().map(|(key, value)| format!("{key}={}", text_of(value))).collect()
            }
            single => vec![text_of(&single)],
        })
    }

    pub(super) fn pairs(&mut self, key: &str) -> Map<String, Value> {
        self.take(key).and_then(|value| value.as_object().cloned()).unwrap_or_default()
    }

    pub(super) fn table(&mut self, key: &str) -> Self {
        let table = self.take(key).unwrap_or_default();
        self.inner(&table, &[key])
    }

    /// Takes a list of tables. An item that is a text becomes a table that has it under `text_key`.
    pub(super) fn tables(&mut self, key: &str, text_key: &str) -> Vec<Self> {
        let Some(Value::Array(items)) = self.take(key) else { return Vec::new() };
        let mut tables = Vec::new();
        for (index, item) in items.into_iter().enumerate() {
            let table = if item.is_object() { item } else { serde_json::json!({ text_key: item }) };
            let name = match table["target"].as_str() {
                // Compose merges mounts from several files, so their numbers say nothing.
                Some(target) if key == "volumes" => target.to_owned(),
                _ => index.to_string(),
            };
            tables.push(self.inner(&table, &[key, &name]));
        }
        tables
    }

    /// Takes a table of tables, and returns each with its name.
    pub(super) fn named_tables(&mut self, key: &str) -> Vec<(String, Self)> {
        self.pairs(key)
            .into_iter()
            .map(|(name, table)| (name.clone(), self.inner(&table, &[key, &name])))
            .collect()
    }

    fn remark(&self, remarks: &Remarks, key: &str, why: String) {
        let mut path = self.path.clone();
        if !key.is_empty() {
            path.push(key.to_owned());
        }
        remarks.borrow_mut().insert(Remark { path, why });
    }

    /// Records that a key cannot be honoured. An empty key stands for the table.
    pub(super) fn refuse(&self, key: &str, why: impl Into<String>) {
        self.remark(&self.findings.refusals, key, why.into());
    }

    /// Refuses a key further down.
    pub(super) fn refuse_below(&self, path: &[&str], why: String) {
        self.inner(&Value::Null, path).refuse("", why);
    }

    /// Refuses the whole table, with no further remarks on its keys.
    pub(super) fn refuse_all(&mut self, why: impl Into<String>) {
        self.unread.clear();
        self.refuse("", why);
    }

    /// Records a warning. The deployment goes on.
    pub(super) fn note(&self, key: &str, why: impl Into<String>) {
        self.remark(&self.findings.notes, key, why.into());
    }

    /// Accepts, with a warning, keys without which the service does the same work.
    pub(super) fn note_unused(&mut self, keys: &[&str], why: &str) {
        for key in keys {
            if self.take(key).is_some_and(|value| is_set(&value)) {
                self.note(key, format!("it has no effect, since {why}"));
            }
        }
    }
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(items) => !items.is_empty(),
        Value::Object(items) => items.values().any(is_set),
        Value::String(text) => !text.is_empty(),
        _ => true,
    }
}

impl Drop for Keys<'_> {
    fn drop(&mut self) {
        for (key, value) in &self.unread {
            let is_for_other_tools = key.starts_with("x-") && key != EXTENSION;
            if is_for_other_tools {
                continue;
            }
            if is_set(value) {
                self.refuse(key, why_unsupported(key));
            } else if value.is_boolean() && key != "external" {
                // Compose leaves out a `false` that is the default, except that older versions print `external`.
                self.note(key, "it has no effect here");
            }
        }
    }
}
