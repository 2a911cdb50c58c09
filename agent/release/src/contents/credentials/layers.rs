//! Searches the layers that an image's own Dockerfile has made. A file that a later layer deletes still travels.

use std::io::{self, Read};
use std::path::Path;

use serde::Deserialize;

use super::{Credential, Found, forms, is_of_installed_package, package_logins, read_searched};
use crate::image::Image;

/// The systems' and languages' package managers install into these.
const SYSTEM_FOLDERS: [&str; 18] = [
    "etc/ssl/private/ssl-cert-snakeoil.key",
    "go/pkg",
    "lib",
    "opt/conda",
    "root/.cache",
    "root/.cargo/registry",
    "root/.npm",
    "root/go/pkg",
    "usr/include",
    "usr/lib",
    "usr/local/bundle",
    "usr/local/cargo",
    "usr/local/go",
    "usr/local/lib",
    "usr/share/doc",
    "usr/share/man",
    "var/cache",
    "var/lib/apt",
];
/// This stands for the image's configuration, which has the Dockerfile's steps, variables and arguments.
const STEPS: &str = "Dockerfile";

#[derive(Default, Deserialize)]
struct Configuration {
    history: Option<Vec<Step>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Step {
    created_by: String,
    empty_layer: bool,
}

impl Step {
    /// Returns the words of its line in the Dockerfile.
    fn words(&self) -> impl Iterator<Item = &str> {
        self.created_by.rsplit("#(nop)").next().unwrap_or_default().split_whitespace()
    }

    fn is_one_of(&self, instructions: &[&str]) -> bool {
        self.words().next().is_some_and(|first| instructions.contains(&first))
    }

    /// Whether it copies this file by its name. Some engines record only that a single file was copied.
    fn copies_by_name(&self, path: &Path) -> bool {
        let is_name =
            |word: &str| word.starts_with("file:") || Path::new(word).file_name() == path.file_name();
        self.is_one_of(&["COPY"]) && self.words().any(is_name)
    }
}

pub(super) fn search(image: &Image) -> io::Result<Vec<Found>> {
    let configuration: Configuration = serde_json::from_slice(&image.config.bytes).unwrap_or_default();
    let history = configuration.history.unwrap_or_default();
    let mut steps = own_steps(&history);
    let unknown = Step::default();
    if steps.len() != image.layers.len() {
        steps = vec![Some(&unknown); image.layers.len()];
    }

    let mut found = Vec::new();
    for (layer, step) in image.layers.iter().zip(steps) {
        if let Some(step) = step {
            search_layer(layer.unpacked()?, step, &mut found)?;
        }
    }
    let text = String::from_utf8_lossy(&image.config.bytes);
    if forms::has_private_key(text.as_bytes())
        || forms::has_token(&text)
        || package_logins::has_web_login(&text)
    {
        found.push(Found { path: STEPS.to_owned(), credential: Credential::Embedded });
    }
    found.dedup();
    Ok(found)
}

/// Returns the step that made each layer, or `None` for a layer of the base image.
///
/// An image does not say where its base ends, but a base ends with its command. A Dockerfile may name its own command
/// early, so every `COPY` counts as its own.
fn own_steps(history: &[Step]) -> Vec<Option<&Step>> {
    let last_layer = history.iter().rposition(|step| !step.empty_layer).unwrap_or(0);
    let base_end = history[..last_layer].iter().rposition(|step| step.is_one_of(&["CMD", "ENTRYPOINT"]));
    let mut steps = Vec::new();
    for (index, step) in history.iter().enumerate().filter(|(_, step)| !step.empty_layer) {
        let is_own = base_end.is_none_or(|end| index > end) || step.is_one_of(&["COPY"]);
        steps.push(is_own.then_some(step));
    }
    steps
}

fn search_layer(layer: impl Read, step: &Step, found: &mut Vec<Found>) -> io::Result<()> {
    let mut archive = tar::Archive::new(layer);
    for entry in archive.entries()? {
        let entry = entry?;
        let path = entry.path()?.trim_prefix(".").trim_prefix("/").to_owned();
        let bytes = entry.size();
        let is_installed =
            is_of_installed_package(&path) || SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder));
        if bytes == 0 || is_installed {
            continue;
        }
        let Some(credential) = Credential::of(&path, &read_searched(entry, bytes)?) else { continue };
        if !(credential.is_whole_file() && step.copies_by_name(&path)) {
            found.push(Found { path: path.to_string_lossy().into_owned(), credential });
        }
    }
    Ok(())
}
