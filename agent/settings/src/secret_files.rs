//! Which files of a folder are secrets, and how large they may be.

/// How large a secret may be. systemd's credentials have the same limit.
pub const VALUE_BYTES_MAX: usize = 1 << 20;
/// The largest value, sealed for the largest fleet.
pub(crate) const FILE_BYTES_MAX: usize = 16 << 20;

pub fn path_of(name: &str) -> String {
    format!("secrets/{name}.secret")
}

/// Returns the secret's name, if the file is one. `path` is from the top of the folder or of an overlay.
pub fn name_of(path: &str) -> Option<&str> {
    path.strip_prefix("secrets/")?
        .strip_suffix(".secret")
        .filter(|name| groundswell_release::definition::is_secret_name(name))
}
