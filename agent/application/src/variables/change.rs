//! What an operator wants changed, and the values that result.

use std::collections::BTreeMap;

use groundswell_release::notes::PLAIN;

/// This stands for the value of a secret.
pub const SECRET: &str = "(secret)";

pub type Values = BTreeMap<String, Value>;

#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(test, derive(Debug))]
pub enum Value {
    Plain(String),
    /// A plain value that no key at hand opens. It stays as the release before has it.
    Closed,
    NewSecret(String),
    /// A secret that stays as the release before has it.
    Sealed,
}

#[derive(Clone)]
#[cfg_attr(test, derive(Debug))]
pub enum Wanted {
    Plain(String),
    Secret(String),
    /// It is a secret if it has been one so far.
    Either(String),
    Removed,
}

/// What is wanted for each name.
#[derive(Default)]
pub struct Change(pub BTreeMap<String, Wanted>);

impl Change {
    pub fn removing(names: &[String]) -> Self {
        Self(names.iter().map(|name| (name.clone(), Wanted::Removed)).collect())
    }

    /// Changes `values`, and describes each difference. No description holds a value: they become the release's note,
    /// and any value may be a password that was not recognised.
    pub(super) fn apply(&self, values: &mut Values) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, wanted) in &self.0 {
            let before = values.remove(name);
            let value = match wanted {
                Wanted::Secret(text) => Value::NewSecret(text.clone()),
                Wanted::Either(text) if before == Some(Value::Sealed) => Value::NewSecret(text.clone()),
                Wanted::Plain(text) | Wanted::Either(text) => Value::Plain(text.clone()),
                Wanted::Removed => {
                    if before.is_some() {
                        lines.push(format!("{name} is removed"));
                    }
                    continue;
                }
            };
            if before.as_ref() != Some(&value) {
                let kind = if matches!(value, Value::Plain(_)) { PLAIN } else { SECRET };
                lines.push(format!("{name} = {kind}"));
            }
            values.insert(name.clone(), value);
        }
        lines
    }
}
