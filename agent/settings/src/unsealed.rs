//! Finds the credentials that a settings directory has in plain text.

use std::path::Path;

use groundswell_release::contents::credentials::{Credential, Found, Wishes};

use crate::folder::Folder;
use crate::{Mistake, secrets};

/// Returns a mistake for each file with a credential that the `.swellignore` in `top` does not ask for.
pub fn credentials(folder: &Folder, top: &Path) -> Vec<Mistake> {
    let wishes = Wishes::of(top);
    let mut mistakes = Vec::new();
    for (_, name, file) in folder.files() {
        if secrets::name_of(name).is_some() {
            continue;
        }
        let Some(credential) = Credential::of_settings(Path::new(name), &file.bytes) else { continue };
        if wishes.ask_for(&Found { path: file.origin.clone(), credential }) {
            continue;
        }
        let why = format!(
            "it holds a private key or a password, which every member could read: store that with `swell secret set \
             NAME`, and write ${{secret:NAME}} in its place. {}",
            wishes.how_to_ask(&file.origin)
        );
        mistakes.push(Mistake::new(&file.origin, why));
    }
    mistakes
}
