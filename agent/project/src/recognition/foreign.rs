//! Recognises projects that `swell deploy` does not build, lest their assets or sources be taken for a site.

use std::path::Path;

use super::{Candidate, Evidence, refusal};
use crate::files::readable_entries;

/// Files at the top of a project, each with the server that it betrays.
const FRAMEWORKS: [(&str, &str); 6] = [
    ("artisan", "PHP (Laravel)"),
    ("symfony.lock", "PHP (Symfony)"),
    ("public/index.php", "PHP"),
    ("bin/rails", "Ruby (Rails)"),
    ("config.ru", "Ruby"),
    ("mix.exs", "Elixir"),
];
/// The endings of files' names, each with the language or tool that it betrays.
const LANGUAGES: [(&str, &str); 21] = [
    ("composer.json", "PHP"),
    (".php", "PHP"),
    ("Gemfile", "Ruby"),
    ("pom.xml", "Java"),
    ("build.gradle", "Java"),
    ("build.gradle.kts", "Java or Kotlin"),
    ("build.sbt", "Scala"),
    ("project.clj", "Clojure"),
    ("deps.edn", "Clojure"),
    (".csproj", ".NET"),
    (".fsproj", ".NET"),
    (".sln", ".NET"),
    ("deno.json", "Deno"),
    ("deno.jsonc", "Deno"),
    ("Package.swift", "Swift"),
    ("pubspec.yaml", "Dart"),
    (".cabal", "Haskell"),
    ("rebar.config", "Erlang"),
    ("CMakeLists.txt", "C or C++"),
    ("hugo.toml", "Hugo"),
    ("hugo.yaml", "Hugo"),
];

pub(super) fn candidate(folder: &Path) -> Option<Candidate> {
    for (file, language) in FRAMEWORKS {
        if folder.join(file).is_file() {
            return Some(refuse(language, file, Evidence::Framework));
        }
    }
    if folder.join("_config.yml").is_file() && folder.join("_layouts").is_dir() {
        return Some(refuse("Jekyll", "_config.yml", Evidence::Language));
    }

    let mut paths = Vec::new();
    for entry in readable_entries(folder) {
        paths.push(entry.file_name().to_string_lossy().into_owned());
    }
    paths.sort();
    // A static site would show its PHP, and the passwords in it, from any folder.
    if !folder.join("package.json").exists() {
        paths.extend(super::sources::read_sources(folder, &[".php"]).into_iter().map(|source| source.path));
    }
    for (ending, language) in LANGUAGES {
        if let Some(path) = paths.iter().find(|path| path.ends_with(ending)) {
            return Some(refuse(language, path, Evidence::Language));
        }
    }
    None
}

fn refuse(language: &str, file: &str, evidence: Evidence) -> Candidate {
    let why = format!("{file} shows that it uses {language}, which swell does not build");
    let todo =
        "add a Dockerfile and run `swell init` again, or write the build yourself after `--use template`";
    Candidate { choice: language.to_lowercase(), evidence, outcome: Err(refusal(why, todo)) }
}
