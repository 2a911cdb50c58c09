//! Where packages come from. uv reads neither pip.conf nor pip's variables, so it is told what they say.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirEntry;
use std::path::Path;
use std::process::Command;

use url::Url;

use crate::cache::Key;
use crate::files;

const PYPI: &str = "https://pypi.org/simple";

/// The settings of pip, or those in a list of requirements. Addresses may hold passwords, so none becomes an argument.
#[derive(Clone, Default)]
pub(super) struct Indexes {
    pub main: Option<String>,
    extra: Vec<String>,
    links: Vec<String>,
    is_off: bool,
    trusted_hosts: Vec<String>,
    /// The other settings, as variables of uv.
    variables: BTreeMap<&'static str, String>,
}

impl Indexes {
    /// Reads the output of `pip config list`, which has lines like `global.index-url='URL'`.
    pub(super) fn of_pip(printed: &str, project: &Path) -> Self {
        let mut settings = BTreeMap::new();
        for section in ["global.", "install.", ":env:."] {
            for (name, value) in
                printed.lines().filter_map(|line| line.strip_prefix(section)?.split_once('='))
            {
                let value = value.trim_matches(['\'', '"']).replace("\\n", " ");
                if !value.is_empty() {
                    settings.insert(name, value);
                }
            }
        }
        let mut indexes = Self::default();
        for (name, value) in settings {
            if ["extra-index-url", "find-links", "trusted-host"].contains(&name) {
                for word in value.split_whitespace() {
                    indexes.set(name, word, &[project]);
                }
            } else {
                indexes.set(name, value.trim(), &[project]);
            }
        }
        indexes
    }

    /// Takes an option of pip, and returns whether it is one of these. A path is looked for in each of `folders`.
    pub(super) fn set(&mut self, name: &str, value: &str, folders: &[&Path]) -> bool {
        let is_on = !["0", "false", "no", "off"].contains(&value.to_lowercase().as_str());
        let path = folders.iter().map(|folder| folder.join(value)).find(|path| path.exists());
        let as_url = path.as_ref().and_then(|path| Url::from_file_path(path).ok());
        let address = as_url.map_or_else(|| value.to_owned(), String::from);
        let file = path.map_or_else(|| value.to_owned(), |path| path.display().to_string());
        match name {
            "i" | "index-url" => self.main = Some(address),
            "extra-index-url" => self.extra.push(address),
            "f" | "find-links" => self.add_links(address),
            "no-index" => self.is_off = is_on,
            "trusted-host" => self.trusted_hosts.push(value.to_owned()),
            "cert" if Path::new(&file).is_dir() => self.set_variable("SSL_CERT_DIR", &file),
            "cert" => self.set_variable("SSL_CERT_FILE", &file),
            "client-cert" => self.set_variable("SSL_CLIENT_CERT", &file),
            "constraint" => self.set_variable("UV_CONSTRAINT", &file),
            "proxy" => {
                self.set_variable("HTTP_PROXY", value);
                self.set_variable("HTTPS_PROXY", value);
            }
            "timeout" | "default-timeout" => {
                self.set_variable("UV_HTTP_TIMEOUT", value.split('.').next().unwrap_or(value));
            }
            "keyring-provider" if ["import", "subprocess"].contains(&value) => {
                self.set_variable("UV_KEYRING_PROVIDER", "subprocess");
            }
            "pre" if is_on => self.set_variable("UV_PRERELEASE", "allow"),
            "require-hashes" if is_on => self.set_variable("UV_REQUIRE_HASHES", "true"),
            _ => return false,
        }
        true
    }

    /// pip passes over a folder that is missing, where uv would fail.
    fn add_links(&mut self, address: String) {
        if address.contains("://") {
            self.links.push(address);
        } else if let Some(below_home) = address.strip_prefix("~/")
            && let Some(home) = std::env::var_os("HOME")
        {
            self.set("find-links", below_home, &[Path::new(&home)]);
        }
    }

    fn set_variable(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.to_owned());
    }

    /// Returns these settings for packages that are not in the list, and so have no hashes.
    pub(super) fn without_required_hashes(&self) -> Self {
        let mut indexes = self.clone();
        indexes.variables.remove("UV_REQUIRE_HASHES");
        indexes
    }

    /// Returns these settings, with `defaults` where they are silent.
    pub(super) fn over(&self, defaults: &Self) -> Self {
        let mut all = self.clone();
        all.main = all.main.or_else(|| defaults.main.clone());
        all.extra.extend_from_slice(&defaults.extra);
        all.links.extend_from_slice(&defaults.links);
        all.is_off |= defaults.is_off;
        all.trusted_hosts.extend_from_slice(&defaults.trusted_hosts);
        all.variables = defaults.variables.clone();
        all.variables.extend(self.variables.clone());
        all
    }

    /// Whether a mirror or a folder stands in for PyPI.
    pub(super) fn replaces_pypi(&self) -> bool {
        self.is_off || self.main.as_deref().is_some_and(|address| !is_pypi(address))
    }

    pub(super) fn has_several(&self) -> bool {
        !self.extra.is_empty()
    }

    /// Makes PyPI the last index that uv asks, so that a namesake there never wins over a private package.
    pub(super) fn put_pypi_last(&mut self) {
        if self.extra.iter().any(|address| is_pypi(address)) {
            self.extra.extend(self.main.replace(PYPI.to_owned()));
            self.extra.retain(|address| !is_pypi(address));
        }
    }

    /// Returns them as lines of a list of requirements.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.is_off {
            lines.push("--no-index".to_owned());
        } else {
            lines.extend(self.main.iter().map(|address| format!("--index-url {address}")));
            lines.extend(self.extra.iter().map(|address| format!("--extra-index-url {address}")));
        }
        lines.extend(self.links.iter().map(|address| format!("--find-links {address}")));
        lines
    }

    /// Gives uv the settings that a list cannot hold.
    pub(super) fn configure_uv(&self, uv: &mut Command) {
        if let Some(bundle) =
            std::env::var_os("REQUESTS_CA_BUNDLE").or_else(|| std::env::var_os("CURL_CA_BUNDLE"))
        {
            uv.env("SSL_CERT_FILE", bundle);
        }
        uv.envs(&self.variables);
        uv.args(self.trusted_hosts.iter().map(|host| format!("--allow-insecure-host={host}")));
    }

    /// Gives pip the settings that `lines` leaves out, of those that a list can have.
    pub(super) fn configure_pip(&self, pip: &mut Command) {
        pip.args(self.trusted_hosts.iter().map(|host| format!("--trusted-host={host}")));
        if self.variables.contains_key("UV_PRERELEASE") {
            pip.arg("--pre");
        }
    }

    pub(super) fn add_to(&self, key: &mut Key) {
        key.add(self.lines().join("\n"));
        key.add(format!("{:?}", self.variables));
        self.add_local_files_to(key);
    }

    /// A wheel in a folder may be built again under the same name, so its time counts too.
    pub(super) fn add_local_files_to(&self, key: &mut Key) {
        for entry in self.local_files() {
            let changed = entry.metadata().and_then(|metadata| metadata.modified()).ok();
            key.add(format!("{} {changed:?}", entry.path().display()));
        }
    }

    /// Returns the names of the packages in the folders of `--find-links`.
    pub(super) fn local_packages(&self) -> BTreeSet<String> {
        self.local_files()
            .iter()
            .filter_map(|entry| package_of(&entry.file_name().to_string_lossy()))
            .collect()
    }

    fn local_files(&self) -> Vec<DirEntry> {
        let folders = self.links.iter().filter_map(|address| Url::parse(address).ok()?.to_file_path().ok());
        folders.flat_map(|folder| files::readable_entries(&folder)).collect()
    }
}

/// Returns the package's name in that of a wheel or a source archive.
fn package_of(file: &str) -> Option<String> {
    let name = match file.strip_suffix(".whl") {
        Some(stem) => stem.split_once('-')?.0,
        None => file.rsplit_once('-')?.0,
    };
    // The folder may hold other files too, and uv refuses what is no name.
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    let has_plain_ends = name.starts_with(is_plain) && name.ends_with(is_plain);
    if !has_plain_ends || !name.chars().all(|letter| is_plain(letter) || "-_.".contains(letter)) {
        return None;
    }
    Some(name.to_owned())
}

pub(super) fn is_pypi(address: &str) -> bool {
    [PYPI, "https://pypi.python.org/simple"].contains(&address.trim_end_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pips_variables_win_over_its_files_and_pypi_is_asked_last() {
        let printed = ":env:.index-url='https://a.test'\nglobal.index-url='https://b.test'\nglobal.find-links='missing'\n\
                       install.extra-index-url='\\nhttps://pypi.org/simple/\\nhttps://c.test'\nglobal.cert='/ca.pem'";
        let mut indexes = Indexes::of_pip(printed, Path::new("/"));
        indexes.put_pypi_last();
        let expected = [
            "--index-url https://pypi.org/simple",
            "--extra-index-url https://c.test",
            "--extra-index-url https://a.test",
        ];
        assert_eq!(indexes.lines(), expected);
        assert_eq!(indexes.variables["SSL_CERT_FILE"], "/ca.pem");
    }
}
