//! Finds what `swell init` has written into a project, and which of that is out of date. It only reads.

use std::path::Path;

use groundswell_release::definition::{Definition, read_text};
use groundswell_release::tree_files::DEFINITION_FILE;

use crate::companion::{Companion, Standing};
use crate::files::read_or_empty;
use crate::postgres::Postgres;
use crate::recognition;

/// A file's new text.
#[derive(Debug)]
pub struct Rewrite {
    /// Its path within the project.
    pub path: String,
    pub text: String,
}

/// What brings a project's files up to date.
#[derive(Debug, Default)]
pub struct Renewal {
    /// The definition needs these, and they are gone.
    pub missing: Vec<Rewrite>,
    /// These lose nothing of their owner's. The definition comes last, since it may need the others.
    pub outdated: Vec<Rewrite>,
    /// The paths of outdated files that have their owner's changes.
    pub edited: Vec<String>,
}

impl Renewal {
    /// Returns `None` if the folder has no definition that uses a file of `swell init`.
    pub fn of(folder: &Path) -> Option<Self> {
        let text = read_text(&folder.join(DEFINITION_FILE)).ok()?;
        let definition = Definition::parse(&text).ok()?;
        let companions = match Postgres::of(&definition, &text) {
            Some(database) => database.companions(),
            None => recognition::companions_of(folder, &definition),
        };
        if companions.is_empty() {
            return None;
        }

        let mut renewal = Self::default();
        for companion in companions {
            renewal.add(folder, companion);
        }
        // New lines may need what only the current scripts do.
        if renewal.edited.is_empty()
            && let Some(text) = recognition::amended(&definition, &text)
        {
            renewal.outdated.push(Rewrite { path: DEFINITION_FILE.to_owned(), text });
        }
        Some(renewal)
    }

    pub fn is_empty(&self) -> bool {
        self.missing.is_empty() && self.outdated.is_empty() && self.edited.is_empty()
    }

    fn add(&mut self, folder: &Path, companion: Companion) {
        let text = companion.stamped();
        if folder.join(&companion.path).symlink_metadata().is_err() {
            self.missing.push(Rewrite { path: companion.path, text });
            return;
        }
        match companion.standing_of(&read_or_empty(folder, &companion.path)) {
            Standing::Current => {}
            Standing::Outdated => self.outdated.push(Rewrite { path: companion.path, text }),
            Standing::OutdatedAndEdited => self.edited.push(companion.path),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLLAMA: &str = r#"name = "chat"
run = ["ollama", "serve"]
ports.http = "127.0.0.1:8080"
[build]
command = "sh ollama-create.sh chat Modelfile"
[environment]
OLLAMA_NO_CLOUD = "1"
[ready]
http = "/"
[model]
path = ["/v1/chat/completions", "/v1/completions", "/api/chat", "/api/generate"]
"#;
    const OLLAMA_SCRIPT: &str = include_str!("former/ollama-create.sh.0.5.0");

    fn project(files: &[(&str, &str)]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = folder.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        folder
    }

    /// Applies the renewal, after which nothing may be left to do. Returns the paths that it has written.
    fn renew(folder: &Path) -> Vec<String> {
        let renewal = Renewal::of(folder).unwrap();
        let mut paths = Vec::new();
        for Rewrite { path, text } in renewal.missing.into_iter().chain(renewal.outdated) {
            std::fs::write(folder.join(&path), text).unwrap();
            paths.push(path);
        }
        assert!(Renewal::of(folder).unwrap().is_empty());
        paths
    }

    #[test]
    fn an_ollama_project_gets_the_script_and_the_lines_that_use_it() {
        for end in ["\n", "\r\n"] {
            let [definition, script] = [OLLAMA, OLLAMA_SCRIPT].map(|text| text.replace('\n', end));
            let folder = project(&[(DEFINITION_FILE, &definition), ("ollama-create.sh", &script)]);
            assert_eq!(renew(folder.path()), ["ollama-create.sh", DEFINITION_FILE]);
            let text = read_text(&folder.path().join(DEFINITION_FILE)).unwrap();
            for words in ["ollama-serve.sh", "/v1/responses", "LLAMA_ARG_CACHE_RAM"] {
                assert!(text.contains(words), "{text}");
            }
            assert_eq!(text.matches(end).count(), text.lines().count());
        }
    }

    #[test]
    fn an_edited_script_keeps_the_definition_that_works_with_it() {
        let script = format!("{OLLAMA_SCRIPT}echo built\n");
        let folder = project(&[(DEFINITION_FILE, OLLAMA), ("ollama-create.sh", &script)]);
        let renewal = Renewal::of(folder.path()).unwrap();
        assert_eq!(renewal.edited, ["ollama-create.sh"]);
        assert!(renewal.outdated.is_empty());
    }

    #[test]
    fn a_database_keeps_its_names_and_its_owners_settings() {
        let definition = "name = 'db'\nrun = ['sh', 'postgres.sh', 'serve']\nports.sql = 5440\nenvironment.PGDATABASE = 'shop'";
        let script = include_str!("former/postgres.sh.0.5.0")
            .replace("@NAME@", "db")
            .replace("@CLIENT@", "shop")
            .replace("@PORT@", "5440");
        let settings = "listen_addresses = '*'\nshared_buffers = 2GB\n";
        let folder = project(&[
            (DEFINITION_FILE, definition),
            ("postgres.sh", &script),
            ("postgresql.conf", settings),
        ]);
        assert_eq!(renew(folder.path()), ["postgres.sh"]);
        let script = read_text(&folder.path().join("postgres.sh")).unwrap();
        assert!(script.contains("@db.swell.internal:5440/shop?sslmode=require"));
    }

    #[test]
    fn djangos_settings_keep_their_place_and_their_module() {
        let definition =
            "name = 'web'\nrun = ['gunicorn']\nenvironment.DJANGO_SETTINGS_MODULE = 'swell_settings'";
        let settings = include_str!("former/swell_settings.py.0.5.0")
            .replace("PROJECT_SETTINGS", "shop.production")
            .replace("COLLECTED_FOLDER", "collected_static");
        let folder = project(&[(DEFINITION_FILE, definition), ("src/swell_settings.py", &settings)]);
        assert_eq!(renew(folder.path()), ["src/swell_settings.py"]);
        let settings = read_text(&folder.path().join("src/swell_settings.py")).unwrap();
        assert!(settings.contains("from shop.production import *"));
    }
}
