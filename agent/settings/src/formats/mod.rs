//! The formats whose values can be read and changed. A change keeps comments, order and all other values as written.

mod json;
mod lines;
#[cfg(test)]
mod tests;
mod toml;
mod yaml;

use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Toml,
    Yaml,
    Json,
    Ini,
    Env,
}

/// What to do if a value cannot be changed in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Otherwise {
    Fail,
    /// Comments and order are lost.
    WriteAnew,
}

impl Format {
    pub fn of(path: &str) -> Option<Self> {
        let name = path.rsplit('/').next()?.to_lowercase();
        match name.rsplit_once('.')?.1 {
            "toml" => Some(Self::Toml),
            "yaml" | "yml" => Some(Self::Yaml),
            "json" => Some(Self::Json),
            "ini" => Some(Self::Ini),
            "env" => Some(Self::Env),
            _ => name.starts_with(".env.").then_some(Self::Env),
        }
    }

    /// All its values are text.
    pub fn is_untyped(self) -> bool {
        matches!(self, Self::Ini | Self::Env)
    }

    /// How many keys deep its values can be.
    pub(crate) fn depth_max(self) -> usize {
        match self {
            Self::Env => 1,
            Self::Ini => 2,
            _ => usize::MAX,
        }
    }

    /// An empty text is an empty table.
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let parsed = match self {
            _ if text.trim().is_empty() => Ok(Value::Object(Default::default())),
            Self::Toml => toml::parse(text),
            Self::Yaml => yaml::parse(text),
            Self::Json => json::parse(text),
            Self::Ini | Self::Env => lines::parse(text, self),
        };
        let is_bare = |kind: &str| {
            [": ${", "= ${", "=${"].iter().any(|start| text.contains(&format!("{start}{kind}:")))
        };
        parsed.map_err(|why| {
            match matches!(self, Self::Toml | Self::Json) && (is_bare("value") || is_bare("secret")) {
                true => format!("{why}; put ${{…}} in quotes, and a value keeps its type"),
                false => why,
            }
        })
    }

    /// Changes `text`, which reads as `old`, so that it reads as `new`. That has all keys of `old`.
    pub fn rewrite(
        self,
        text: &str,
        old: &Value,
        new: &Value,
        otherwise: Otherwise,
    ) -> Result<String, String> {
        if old == new {
            return Ok(text.to_owned());
        }
        let edited = match self {
            Self::Toml => toml::rewrite(text, old, new)?,
            Self::Yaml => yaml::rewrite(text, old, new),
            Self::Json => json::rewrite(text, old, new),
            Self::Ini | Self::Env => lines::rewrite(text, self, new)?,
        };
        let expected = if self.is_untyped() { &lines::as_text(new) } else { new };
        // The parser's message is dropped, since it may quote a secret.
        match self.parse(&edited).is_ok_and(|found| found == *expected) {
            true => Ok(edited),
            false if self == Self::Yaml && otherwise == Otherwise::WriteAnew => yaml::write(text, new),
            false => {
                Err("the value cannot be changed without changing others: edit the file by hand".to_owned())
            }
        }
    }
}

/// UTF-8 with line feeds, from what editors save.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = groundswell_release::text::decode(bytes.to_vec()).map_err(|error| error.to_string())?;
    Ok(text.replace("\r\n", "\n"))
}

/// A value as it stands in running text.
pub fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
