//! Tells caches, databases and the output of build tools by their customary names and marks.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use crate::cache::TAG_FILE;
use crate::files::{is_virtual_environment, read_or_empty};

/// What tools leave in a project, and no program needs.
const LEFTOVERS: &str = "__pycache__ .pytest_cache .mypy_cache .ruff_cache .DS_Store .gitignore .next/cache .next/dev .next/trace .next/trace-build";
/// What only tools read. It goes along only as source.
const CACHES: &str = ".angular .astro .cache .eslintcache .git .gradle .husky/_ .idea .npm .nx .parcel-cache .pnpm-store .sass-cache .turbo .vscode .yarn .yarn/cache .yarn/unplugged .yarn/install-state.gz";
const CACHE_ENDINGS: &str = "log pid tsbuildinfo";
const DATABASE_ENDINGS: &str = "db sqlite sqlite3 duckdb rdb";
/// Frameworks own these folders, and put the packages of their servers into them.
const FRAMEWORK_OUTPUT: &str = ".next .output";
const OUTPUT_FOLDERS: &str = ".nuxt .svelte-kit _build _site assets bin build built bundles compiled css dist generated js lib out output public static staticfiles";
const OUTPUT_ENDINGS: &str = "css html mo wasm";
/// These files say what a build makes.
const RECIPES: &str = "package.json Makefile makefile GNUmakefile justfile tsconfig.json tsconfig.build.json";
const SCRIPT_ENDINGS: &str = "sh js mjs cjs ts py";

fn is_among(path: &Path, names: &str) -> bool {
    names.split(' ').any(|name| path.ends_with(name))
}

fn has_ending(path: &Path, endings: &str) -> bool {
    let Some(ending) = path.extension().and_then(OsStr::to_str) else { return false };
    // SQLite's journals end like `.db-wal`.
    endings.split(' ').any(|known| ending.split('-').next() == Some(known))
}

pub(super) fn is_leftover(path: &Path) -> bool {
    is_among(path, LEFTOVERS)
}

pub(super) fn is_cache(path: &Path, is_folder: bool) -> bool {
    if is_leftover(path) || is_among(path, CACHES) {
        return true;
    }
    if is_folder {
        return path.join(TAG_FILE).exists() || is_virtual_environment(path);
    }
    has_ending(path, CACHE_ENDINGS)
}

pub(super) fn is_database(path: &Path) -> bool {
    has_ending(path, DATABASE_ENDINGS)
}

/// Whether a package manager has made the folder. A `node_modules` may also be source, or part of a bundled server.
pub(super) fn is_installed_modules(path: &Path) -> bool {
    path.ends_with("node_modules")
        && path.with_file_name("package.json").exists()
        && !path.ancestors().any(|above| is_among(above, FRAMEWORK_OUTPUT))
}

/// Whether an ignored path is of a kind that builds make, and people do not.
pub(super) fn is_like_output(path: &Path) -> bool {
    if path.is_dir() {
        return is_among(path, FRAMEWORK_OUTPUT)
            || is_among(path, OUTPUT_FOLDERS)
            || is_collected_by_django(path);
    }
    let is_in_output = path.parent().is_some_and(|folder| is_among(folder, OUTPUT_FOLDERS));
    has_ending(path, OUTPUT_ENDINGS)
        || (is_in_output && has_ending(path, "js mjs map"))
        || is_compiled_beside_source(path)
}

fn is_collected_by_django(folder: &Path) -> bool {
    folder.ends_with("staticfiles")
        || ["staticfiles.json", "admin/css/base.css"].iter().any(|mark| folder.join(mark).exists())
}

fn is_compiled_beside_source(path: &Path) -> bool {
    let pairs = [("js", "ts"), ("css", "scss"), ("mo", "po")];
    pairs.iter().any(|(made, source)| has_ending(path, made) && path.with_extension(source).exists())
}

/// The text that says what the build makes in one folder: its command, build files, and the scripts that those name.
pub(super) struct Recipe {
    folder: PathBuf,
    text: String,
}

impl Recipe {
    pub(super) fn read(folder: &Path, command: &str) -> Self {
        let mut texts = vec![command.to_owned()];
        texts.extend(RECIPES.split(' ').map(|name| read_or_empty(folder, name)));
        let direct = texts.join("\n");
        for script in words(&direct).filter(|word| has_ending(Path::new(word), SCRIPT_ENDINGS)) {
            texts.push(read_or_empty(folder, script));
        }
        Self { folder: folder.to_owned(), text: texts.join("\n") }
    }

    /// Whether it names the path, or something in it.
    pub(super) fn names(&self, path: &Path) -> bool {
        let Ok(relative) = path.strip_prefix(&self.folder) else { return false };
        let is_named = |word: &str| Path::new(word.trim_start_matches("./")).starts_with(relative);
        self.text.lines().any(|line| {
            // The bare word `build` is usually the name of a script.
            words(line).filter(|word| *word != "build" || line.contains("outDir")).any(is_named)
        })
    }

    /// Whether the build would have made the path, had it not been there already.
    pub(super) fn makes(&self, path: &Path) -> bool {
        let is_collected =
            self.text.contains("collectstatic") && (is_collected_by_django(path) || path.ends_with("static"));
        let is_implied = is_collected || is_among(path, FRAMEWORK_OUTPUT) || is_compiled_beside_source(path);
        is_implied || (is_like_output(path) && self.names(path))
    }
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric() && !"._-/".contains(letter))
        .filter(|word| !word.is_empty())
}
