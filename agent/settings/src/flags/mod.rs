//! Feature flags, in the form that flagd reads and with its answers.
//!
//! A flag has named values, its *variants*. Its *targeting* rule chooses one from the caller's *context*, such as a
//! user's id. A *kill* is an operator's order that overrides the rule.

mod check;
mod fractional;
mod meter;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use groundswell_protocol::trust::kill::Kill;
use groundswell_release::definition::{Definition, Installs};
use serde_json::{Map, Value, json};

pub use check::{FlagFindings, check};
use fractional::Fractional;
use rules::{Rule, RuleError};

/// Each flag has a copy of its file's metadata, and so has its answer.
const METADATA_BYTES_MAX: usize = 16 << 20;

pub const USUAL_FILES: [&str; 3] = ["flags.flagd.json", "flags.flagd.yaml", "flags.flagd.yml"];

/// Returns the name of the file of flags: the one that the definition names, or else a usual one that `exists`.
pub fn file_name(definition: &Definition, exists: impl Fn(&str) -> bool) -> Option<String> {
    let named =
        if let Installs::Settings(settings) = &definition.installs { settings.flags.as_ref() } else { None };
    let named = named.map(|path| path.to_string_lossy().trim_start_matches("./").to_owned());
    named.or_else(|| USUAL_FILES.into_iter().find(|name| exists(name)).map(str::to_owned))
}

pub struct Flag {
    pub is_enabled: bool,
    pub variants: Map<String, Value>,
    /// With `None`, the caller uses its own default.
    pub default_variant: Option<String>,
    /// Its own metadata, merged over that of its set.
    pub metadata: Map<String, Value>,
    /// A rule that cannot be used fails only its own flag.
    targeting: Option<Result<Rule, RuleError>>,
}

/// The flags of one file.
#[derive(Default)]
pub struct FlagSet {
    pub flags: BTreeMap<String, Flag>,
    pub metadata: Map<String, Value>,
}

/// What a flag evaluates to. `reason` is one of OpenFeature's. Without a variant the caller uses its own default.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer<'a> {
    pub variant: Option<(&'a str, &'a Value)>,
    pub reason: &'static str,
}

/// Why a flag could not be evaluated. `code` is one of OpenFeature's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub code: &'static str,
    pub details: String,
}

/// Why a file of flags cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum FlagsError {
    #[error("it needs a table \"flags\"")]
    NoFlags,
    #[error("each flag in a list needs a \"key\"")]
    Unkeyed,
    #[error("its metadata, repeated for each flag, has more than {} MiB: shorten it", METADATA_BYTES_MAX >> 20)]
    MetadataTooLarge,
    #[error("flag {key}: its defaultVariant {name} is none of its variants{near}")]
    UnknownDefault { key: String, name: String, near: String },
    #[error("flag {0}: `fractional` in its metadata is \"text\" or \"cbor\"")]
    UnknownFractional(String),
}

/// Each flag's key and definition. flagd takes a table, or a list whose items have a `key`.
fn definitions(document: &Value) -> Result<Vec<(&str, &Value)>, FlagsError> {
    match document.get("flags") {
        Some(Value::Object(table)) => Ok(table.iter().map(|(key, flag)| (key.as_str(), flag)).collect()),
        Some(Value::Array(list)) => {
            let keyed = list.iter().map(|flag| Some((flag.get("key")?.as_str()?, flag)));
            keyed.collect::<Option<_>>().ok_or(FlagsError::Unkeyed)
        }
        _ => Err(FlagsError::NoFlags),
    }
}

fn table(value: &Value, key: &str) -> Map<String, Value> {
    value.get(key).and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Returns the flag's rule. Null and `{}` count as none.
fn targeting(flag: &Value) -> Option<&Value> {
    flag.get("targeting")
        .filter(|rule| !rule.is_null() && rule.as_object().is_none_or(|table| !table.is_empty()))
}

impl FlagSet {
    /// Reads a file of flags. It takes all that flagd takes; [`check()`] is stricter.
    pub fn parse(document: &Value) -> Result<Self, FlagsError> {
        let mut set = Self { flags: BTreeMap::new(), metadata: table(document, "metadata") };
        let flags = definitions(document)?;
        if document["metadata"].to_string().len().saturating_mul(flags.len()) > METADATA_BYTES_MAX {
            return Err(FlagsError::MetadataTooLarge);
        }

        for (key, flag) in flags {
            let variants = table(flag, "variants");
            let default_variant =
                flag["defaultVariant"].as_str().filter(|name| !name.is_empty()).map(str::to_owned);
            if let Some(name) = default_variant.as_ref().filter(|name| !variants.contains_key(*name)) {
                let near = crate::suggest(name, variants.keys().map(String::as_str));
                return Err(FlagsError::UnknownDefault { key: key.to_owned(), name: name.clone(), near });
            }
            let mut metadata = set.metadata.clone();
            metadata.extend(table(flag, "metadata").into_iter().filter(|(_, value)| !value.is_null()));
            let fractional =
                Fractional::of(&metadata).ok_or_else(|| FlagsError::UnknownFractional(key.to_owned()))?;
            let targeting =
                targeting(flag).map(|rule| Rule::compile(&rules::resolve(rule, document)?, fractional));
            let is_enabled = flag["state"] != "DISABLED";
            set.flags
                .insert(key.to_owned(), Flag { is_enabled, variants, default_variant, metadata, targeting });
        }
        Ok(set)
    }
}

impl Flag {
    pub fn has_targeting(&self) -> bool {
        self.targeting.is_some()
    }

    fn variant(&self, name: &str) -> Option<(&str, &Value)> {
        self.variants.get_key_value(name).map(|(name, value)| (name.as_str(), value))
    }

    /// Answers with the kill's variant. If it names none, or that has gone since, the variant that is `false` is
    /// taken.
    pub fn killed(&self, kill: &Kill) -> Answer<'_> {
        let off = || {
            self.variants
                .iter()
                .find(|(_, value)| **value == false)
                .map(|(name, value)| (name.as_str(), value))
        };
        let variant = kill.variant.as_ref().and_then(|name| self.variant(name)).or_else(off);
        // Some SDKs drop the value of an answer that is `DISABLED`.
        Answer { variant, reason: if variant.is_some() { "STATIC" } else { "DISABLED" } }
    }

    /// Chooses the variant for `context`, which is an object. Adds `$flagd` to that, for the rule to read.
    pub fn evaluate(&self, key: &str, context: &mut Value, unix_s: u64) -> Result<Answer<'_>, Failure> {
        if !self.is_enabled {
            return Ok(Answer { variant: None, reason: "DISABLED" });
        }
        let default = self.default_variant.as_ref().and_then(|name| self.variant(name));
        let rule = match &self.targeting {
            None => {
                return Ok(Answer {
                    variant: default,
                    reason: if default.is_some() { "STATIC" } else { "DEFAULT" },
                });
            }
            Some(rule) => rule.as_ref().map_err(Clone::clone),
        };

        if let Some(context) = context.as_object_mut() {
            context.insert("$flagd".to_owned(), json!({ "flagKey": key, "timestamp": unix_s }));
        }
        let failed = |why: RuleError| Failure {
            code: "PARSE_ERROR",
            details: format!("the rule of flag {key} failed: {:.256}", why.to_string()),
        };
        let Some(name) = rule.and_then(|rule| rule.variant(context)).map_err(failed)? else {
            return Ok(Answer { variant: default, reason: "DEFAULT" });
        };
        match self.variant(&name) {
            Some(variant) => Ok(Answer { variant: Some(variant), reason: "TARGETING_MATCH" }),
            None => Err(Failure {
                code: "GENERAL",
                details: format!("the rule of flag {key} gives {name:.64}, which is none of its variants"),
            }),
        }
    }
}
