//! `[backup]`: the S3-compatible storage to which this machine sends the fleet's backup.

use std::fmt;
use std::num::NonZeroU16;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use groundswell_http::post::{UrlError, parse_url};
use groundswell_http::secret::Secret;
use groundswell_release::definition::values::Time;
use serde::Deserialize;
use url::Url;

pub const DEFAULT_KEEP_DAYS: NonZeroU16 = NonZeroU16::new(30).expect("not zero");
/// With a snapshot every five or ten minutes, this stays within the half hour that a drill allows.
const DEFAULT_EVERY: Duration = Duration::from_secs(15 * 60);
const EVERY_MIN: Duration = Duration::from_secs(1);
const EVERY_MAX: Duration = Duration::from_secs(31 * 86_400);
/// Storage without regions expects this one in signatures.
const DEFAULT_REGION: &str = "us-east-1";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    pub to: S3Address,
    pub access_key: Secret,
    pub secret_key: Secret,
    pub every: Duration,
    pub keep_days: NonZeroU16,
}

/// `[backup]` before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BackupFile {
    /// `"s3://BUCKET/FOLDER?region=REGION"` for Amazon S3, or `"s3://BUCKET/FOLDER?endpoint=https://HOST"` for other
    /// storage, to which `&region=REGION` may be added. Required.
    to: String,
    /// The id of a key that may list, read and write there, or `"file:PATH"`. Required.
    access_key: String,
    /// That key's secret, or `"file:PATH"`. Required.
    secret_key: String,
    /// How often a backup is sent. Default: `"15m"`.
    every: Option<Time>,
    /// For how many days the last backup of the day is kept, in addition to the newest 24. Default: 30.
    keep_days: Option<NonZeroU16>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SectionError {
    #[error("`every` must be between a second and 31 days")]
    Every,
    #[error(transparent)]
    To(#[from] S3AddressError),
}

impl BackupFile {
    pub(super) fn check(self, base: &Path) -> Result<BackupConfig, SectionError> {
        let every = self.every.map_or(DEFAULT_EVERY, |time| time.0);
        if !(EVERY_MIN..=EVERY_MAX).contains(&every) {
            return Err(SectionError::Every);
        }
        Ok(BackupConfig {
            to: self.to.parse()?,
            access_key: Secret::new(&self.access_key, base),
            secret_key: Secret::new(&self.secret_key, base),
            every,
            keep_days: self.keep_days.unwrap_or(DEFAULT_KEEP_DAYS),
        })
    }
}

/// A folder in a bucket. It holds no credentials, so it may be shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct S3Address {
    pub bucket: String,
    /// This is empty, or ends in a slash.
    pub prefix: String,
    pub endpoint: Url,
    pub region: String,
    /// The bucket is named in the host, as Amazon prefers, and not in the path.
    pub is_virtual_host: bool,
    written: String,
}

/// Why a text is no [`S3Address`]. It does not repeat the text, into which somebody may have put a key.
#[derive(Debug, thiserror::Error)]
pub enum S3AddressError {
    #[error("the address must begin with s3://")]
    Scheme,
    #[error("write s3://BUCKET/FOLDER, with only letters, digits, `-`, `_` and `.` in each name")]
    Name,
    #[error("after `?` the address takes only endpoint=URL and region=NAME")]
    UnknownOption,
    #[error("add ?region=REGION for Amazon S3, or ?endpoint=https://HOST for other storage")]
    NoStorage,
    #[error("endpoint: {0}")]
    Endpoint(#[from] UrlError),
    #[error("the address must not hold a key")]
    HoldsKey,
}

impl FromStr for S3Address {
    type Err = S3AddressError;

    fn from_str(text: &str) -> Result<Self, S3AddressError> {
        let written = text.trim();
        let rest = written.strip_prefix("s3://").ok_or(S3AddressError::Scheme)?;
        let (path, options) = rest.split_once('?').unwrap_or((rest, ""));
        let parts: Vec<&str> = path.trim_end_matches('/').split('/').collect();
        if !parts.iter().copied().all(is_plain) {
            return Err(S3AddressError::Name);
        }

        let mut endpoint = None;
        let mut region = None;
        for option in options.split_terminator('&') {
            match option.split_once('=') {
                Some(("endpoint", url)) => endpoint = Some(url.to_owned()),
                Some(("region", name)) if is_plain(name) => region = Some(name),
                _ => return Err(S3AddressError::UnknownOption),
            }
        }
        if endpoint.is_none() && region.is_none() {
            return Err(S3AddressError::NoStorage);
        }

        let region = region.unwrap_or(DEFAULT_REGION).to_owned();
        // Amazon's certificate does not cover a bucket with a dot in its name.
        let is_virtual_host = endpoint.is_none() && !parts[0].contains('.');
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let endpoint = parse_url(&endpoint, &["https", "http"])?;
        if !endpoint.username().is_empty() || endpoint.password().is_some() {
            return Err(S3AddressError::HoldsKey);
        }
        Ok(Self {
            bucket: parts[0].to_owned(),
            prefix: parts[1..].iter().flat_map(|part| [*part, "/"]).collect(),
            endpoint,
            region,
            is_virtual_host,
            written: written.to_owned(),
        })
    }
}

fn is_plain(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    !matches!(name, "" | "." | "..") && name.chars().all(is_allowed)
}

impl fmt::Display for S3Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.written)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_names_its_storage() {
        let amazon: S3Address = "s3://shop/a/b/?region=eu-west-1".parse().unwrap();
        assert_eq!(amazon.endpoint.as_str(), "https://s3.eu-west-1.amazonaws.com/");
        assert_eq!(amazon.prefix, "a/b/");
        let other: S3Address = "s3://shop?endpoint=http://127.0.0.1:8333".parse().unwrap();
        assert!(other.prefix.is_empty() && !other.is_virtual_host);
    }

    #[test]
    fn nothing_is_guessed_and_no_key_is_repeated() {
        for rest in [
            "shop",
            "?region=a",
            "shop/../b?region=a",
            "id:hush@shop",
            "shop?key=hush",
            "shop?endpoint=https://id:hush@host",
        ] {
            assert!(!format!("s3://{rest}").parse::<S3Address>().unwrap_err().to_string().contains("hush"));
        }
    }
}
