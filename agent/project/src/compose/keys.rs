//! Reads the tables of a resolved Compose project so that no key is lost: one that nobody takes is refused.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Map, Value};

/// Each with the path of its key.
pub(super) type Remarks = RefCell<BTreeSet<(Vec<String>, String)>>;

#[derive(Default)]
pub(super) struct Findings {
    pub(super) refusals: Remarks,
    pub(super) notes: Remarks,
}

pub(super) struct Keys<'a> {
    left: Map<String, Value>,
    path: Vec<String>,
    findings: &'a Findings,
}

pub(super) fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn why_not(key: &str) -> &'static str {
    match key {
        "ipv4_address" | "ipv6_address" | "link_local_ips" | "mac_address" | "ipam" => {
            "two versions run at once, so a container has no fixed address; use its service's name"
        }
        "volumes_from" => "name the volumes in both services",
        "external_links" => "only the project's own services have names here",
        "post_start" | "pre_stop" => "put that into the image's entrypoint",
        "internal" => "a network here always has a way out; remove the key if that will do",
        "driver_opts" | "driver" => "only the default is supported",
        "subpath" => "mount the whole volume, or give this part one of its own",
        _ => "it is not supported; remove it if the service can do without",
    }
}

impl<'a> Keys<'a> {
    pub(super) fn new(table: &Value, path: &[&str], findings: &'a Findings) -> Self {
        let left = table.as_object().cloned().unwrap_or_default();
        Self { left, path: path.iter().map(|&key| key.to_owned()).collect(), findings }
    }

    fn inner(&self, table: &Value, keys: &[&str]) -> Self {
        Self::new(
            table,
            &self.path.iter().map(String::as_str).chain(keys.iter().copied()).collect::<Vec<_>>(),
            self.findings,
        )
    }

    pub(super) fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    pub(super) fn take(&mut self, key: &str) -> Option<Value> {
        self.left.remove(key).filter(|value| !value.is_null())
    }

    /// For those that have had their effect in Compose, or that have none there either.
    pub(super) fn skip(&mut self, keys: &[&str]) {
        keys.iter().for_each(|key| drop(self.take(key)));
    }

    pub(super) fn text(&mut self, key: &str) -> Option<String> {
        self.take(key).map(|value| text_of(&value)).filter(|text| !text.is_empty())
    }

    pub(super) fn flag(&mut self, key: &str) -> Option<bool> {
        self.text(key).map(|text| text == "true")
    }

    pub(super) fn number<T: std::str::FromStr>(&mut self, key: &str) -> Option<T> {
        let number = self.text(key)?.parse().ok();
        number.is_none().then(|| self.refuse(key, "this number cannot be used"));
        number
    }

    pub(super) fn time(&mut self, key: &str) -> Option<Duration> {
        let time = self.text(key)?.parse::<jiff::SignedDuration>().ok().and_then(|time| time.try_into().ok());
        time.is_none().then(|| self.refuse(key, "write a time like 1m30s"));
        time
    }

    /// One text counts as a list, and a table as one of `KEY=VALUE`.
    pub(super) fn list(&mut self, key: &str) -> Option<Vec<String>> {
        Some(match self.take(key)? {
            Value::Array(all) => all.iter().map(text_of).collect(),
            Value::Object(all) => {
                all.iter().map(|(key, value)| format!("{key}={}", text_of(value))).collect()
            }
            one => vec![text_of(&one)],
        })
    }

    pub(super) fn pairs(&mut self, key: &str) -> Map<String, Value> {
        self.take(key).and_then(|value| value.as_object().cloned()).unwrap_or_default()
    }

    pub(super) fn table(&mut self, key: &str) -> Self {
        let table = self.take(key).unwrap_or_default();
        self.inner(&table, &[key])
    }

    /// The items of a list. One that is a text has it as `text_key`.
    pub(super) fn tables(&mut self, key: &str, text_key: &str) -> Vec<Self> {
        let all = self.take(key).and_then(|value| value.as_array().cloned()).unwrap_or_default();
        let as_table = |one: Value| if one.is_object() { one } else { serde_json::json!({ text_key: one }) };
        // Compose merges mounts from several files, so their numbers say nothing.
        let name = |index: usize, one: &Value| {
            one["target"].as_str().filter(|_| key == "volumes").map_or(index.to_string(), str::to_owned)
        };
        all.into_iter()
            .map(as_table)
            .enumerate()
            .map(|(index, one)| self.inner(&one, &[key, &name(index, &one)]))
            .collect()
    }

    pub(super) fn named_tables(&mut self, key: &str) -> Vec<(String, Self)> {
        self.pairs(key)
            .into_iter()
            .map(|(name, table)| (name.clone(), self.inner(&table, &[key, &name])))
            .collect()
    }

    fn remark(&self, to: &Remarks, key: &str, why: String) {
        let path = self.path.iter().cloned().chain((!key.is_empty()).then(|| key.to_owned()));
        to.borrow_mut().insert((path.collect(), why));
    }

    /// An empty key stands for the table.
    pub(super) fn refuse(&self, key: &str, why: impl Into<String>) {
        self.remark(&self.findings.refusals, key, why.into());
    }

    /// For the whole table, whatever else it has.
    pub(super) fn refuse_all(&mut self, why: impl Into<String>) {
        self.left.clear();
        self.refuse("", why);
    }

    /// The deployment goes on, with a warning.
    pub(super) fn note(&self, key: &str, why: impl Into<String>) {
        self.remark(&self.findings.notes, key, why.into());
    }

    /// For keys without which the service does the same work.
    pub(super) fn note_unused(&mut self, keys: &[&str], why: &str) {
        for key in keys {
            if self.take(key).is_some_and(|value| says_something(&value)) {
                self.note(key, format!("it has no effect, since {why}"));
            }
        }
    }
}

fn says_something(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Array(all) => !all.is_empty(),
        Value::Object(all) => all.values().any(says_something),
        Value::String(text) => !text.is_empty(),
        _ => true,
    }
}

impl Drop for Keys<'_> {
    fn drop(&mut self) {
        for (key, _) in
            self.left.iter().filter(|(key, value)| !key.starts_with("x-") && says_something(value))
        {
            self.refuse(key, why_not(key));
        }
    }
}
