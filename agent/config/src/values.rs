//! Forms of values that several sections of `agent.toml` share.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use groundswell_http::post::{Endpoint, EndpointError};
use groundswell_http::secret::Secret;
use groundswell_release::definition::BadValue;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};

const KEY_FORM: &str = "a public key is 64 hexadecimal digits, as `swell fleet key FILE` prints them";

/// A value that is refused while serde reads it.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    #[error("{KEY_FORM}")]
    Key,
    #[error("an entry is \"operator\" or a public key, and {KEY_FORM}")]
    KeyHolder,
    #[error("{0} is not a port or a range: write it like 80 or \"8000-8999\"")]
    PortRange(toml::Value),
    #[error("{0} is neither a share nor a size: write it like \"10%\" or \"5 GB\"")]
    FreeSpace(toml::Value),
    #[error("`{0}` is not a time from 1 s to 7 days: write it like `30 min`")]
    Interval(String),
    #[error("{0} bytes would not last a day: write it like \"50 MB\"")]
    LowBudget(u64),
    #[error("`{0}` is not a rate: write it like `2 MB/s`, `256 KiB/s`, `10 Mbit/s`, or `unlimited`")]
    Rate(String),
    #[error("`{0}` is too low: transfers time out below 2 kB/s; `unlimited` is no cap")]
    LowRate(String),
    #[error(transparent)]
    Address(#[from] BadValue),
    #[error("`http` and `https` in [front] each need a port or an address")]
    NoFrontAddress,
    #[error("[front] listens twice on {0}")]
    RepeatedFrontAddress(SocketAddr),
}

/// A string, or a list of strings.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string, or a list of strings")]
pub(super) enum Texts {
    One(String),
    Many(Vec<String>),
}

impl Texts {
    /// Returns the strings of an optional setting, trimmed and without empty ones.
    pub(super) fn all(setting: Option<&Self>) -> Vec<&str> {
        let texts = match setting {
            None => &[],
            Some(Self::One(text)) => std::slice::from_ref(text),
            Some(Self::Many(texts)) => texts.as_slice(),
        };
        texts.iter().map(|text| text.trim()).filter(|text| !text.is_empty()).collect()
    }

    /// Works like [`Self::all`], but reads `"a, b"` as two strings.
    pub(super) fn split_at_commas(setting: Option<&Self>) -> impl Iterator<Item = &str> {
        let words = Self::all(setting).into_iter().flat_map(|text| text.split(','));
        words.map(str::trim).filter(|word| !word.is_empty())
    }
}

/// A section, or the one string that it needs.
pub(super) enum Short<T> {
    Text(String),
    Section(T),
}

// Not `untagged`, which would hide the name of an unknown field.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for Short<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Either<T>(std::marker::PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Either<T> {
            type Value = Short<T>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an address in quotes, or a section")
            }

            fn visit_str<E>(self, text: &str) -> Result<Short<T>, E> {
                Ok(Short::Text(text.to_owned()))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Short<T>, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map)).map(Short::Section)
            }
        }
        deserializer.deserialize_any(Either(std::marker::PhantomData))
    }
}

/// Builds an HTTP endpoint from its settings. What is written in place is checked now, and files when they are used.
pub(super) fn endpoint(
    url: &str,
    headers: Option<&BTreeMap<String, String>>,
    proxy: Option<&str>,
    base: &Path,
) -> Result<Endpoint, EndpointError> {
    let headers =
        headers.into_iter().flatten().map(|(name, value)| (name.trim().to_owned(), Secret::new(value, base)));
    let endpoint = Endpoint {
        url: Secret::new(url, base),
        headers: headers.collect(),
        proxy: proxy.map(|proxy| Secret::new(proxy, base)),
    };

    // In the copy that is checked, each file is replaced by a text that is valid as a URL and as a header.
    let mut in_place = endpoint.clone();
    for secret in in_place.headers.values_mut().chain(&mut in_place.proxy).chain([&mut in_place.url]) {
        if matches!(secret, Secret::File(_)) {
            *secret = Secret::Text("http://file".to_owned());
        }
    }
    in_place.read()?;
    Ok(endpoint)
}
