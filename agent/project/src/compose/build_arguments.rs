//! Notes the arguments that a service's image is built with, so that a promotion can tell whether it needs others.

use std::collections::BTreeSet;

use groundswell_protocol::digest::Digest;

use super::keys::text_of;
use super::passwords::is_password;
use super::{Compose, Service};

/// Begins a comment with an argument's name and the digest of its value.
const MARK: &str = "# built with ";

impl Compose {
    /// Returns the comments for a service's definition.
    pub(super) fn describe_build_arguments(&self, service: &Service) -> String {
        let mut text = String::new();
        if !self.is_built(service) {
            return text;
        }
        let arguments = self.model["services"][&service.name]["build"]["args"].as_object();
        for (name, value) in arguments.into_iter().flatten() {
            let value = text_of(value);
            // Its digest would let every member try passwords.
            if !is_password(name, &value) {
                text += &format!("{MARK}{} {}\n", name.escape_debug(), Digest::of(value.as_bytes()).short());
            }
        }
        text
    }
}

/// Returns the name of an argument that the images of two definitions were not built with alike.
pub fn differing_build_argument<'a>(one: &'a str, other: &'a str) -> Option<&'a str> {
    let arguments = |definition: &'a str| -> BTreeSet<&'a str> {
        definition.lines().filter_map(|line| line.strip_prefix(MARK)).collect()
    };
    let differing = &arguments(one) ^ &arguments(other);
    let (name, _) = differing.into_iter().next()?.rsplit_once(' ')?;
    Some(name)
}
