//! Finds which top-level modules of a crate import each other, for `tests/structure.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use crate::source_tree::{SourceFile, sources};

/// For each top-level module, the others that it names outside tests.
pub type Imports = BTreeMap<String, BTreeSet<String>>;

/// Of the crate in `package`. A name that its root exports again counts for the module that has it.
pub fn imports(package: &str) -> Imports {
    let root = Path::new(package).join("src");
    let files = sources(&format!("{package}/src"));
    let mut texts = Vec::new();
    for file in files.iter().filter(|file| !file.is_test) {
        let path = file.path.strip_prefix(&root).expect("inside").with_extension("");
        let parts = path.iter().map(|part| part.to_string_lossy().into_owned());
        texts.push((parts.filter(|part| part != "mod").collect::<Vec<_>>(), code_of(file)));
    }
    let is_root = |module: &[String]| ["lib", "main", "bin"].contains(&module[0].as_str());
    let (roots, modules): (Vec<_>, Vec<_>) = texts.iter().partition(|(module, _)| is_root(module));
    let mut owners: BTreeMap<&str, &str> =
        modules.iter().map(|(module, _)| (&*module[0], &*module[0])).collect();
    for statement in roots.iter().flat_map(|(_, code)| code.split(';')) {
        if let Some((module, names)) =
            statement.split_once("use ").and_then(|(_, path)| path.split_once("::"))
            && owners.contains_key(module)
        {
            for name in names.split(|letter| !is_in_name(letter)).filter(|name| !name.is_empty()) {
                owners.entry(name).or_insert(module);
            }
        }
    }
    let mut imports = Imports::new();
    for (module, code) in modules {
        let named = names_after("crate::", code).chain(names_after(&"super::".repeat(module.len()), code));
        let used = named.filter_map(|name| owners.get(name)).filter(|used| **used != module[0]);
        imports.entry(module[0].clone()).or_default().extend(used.map(|used| (*used).to_owned()));
    }
    imports
}

/// The modules that lie on a cycle or between two, with their imports among each other.
pub fn cycles(mut imports: Imports) -> Imports {
    loop {
        let before = imports.clone();
        imports.retain(|module, used| {
            used.retain(|other| before.contains_key(other));
            !used.is_empty() && before.values().any(|theirs| theirs.contains(module))
        });
        if imports == before {
            return imports;
        }
    }
}

fn code_of(file: &SourceFile) -> String {
    file.code().map(|(_, line)| line).collect::<Vec<_>>().join(" ")
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The first name of each path that begins with `prefix`, also of those in braces.
fn names_after<'a>(prefix: &str, code: &'a str) -> std::vec::IntoIter<&'a str> {
    let first =
        |text: &'a str| text.trim_start().split(|letter| !is_in_name(letter)).next().unwrap_or_default();
    let mut names = Vec::new();
    for (at, _) in code.match_indices(prefix) {
        let rest = &code[at + prefix.len()..];
        names.push(first(rest));
        let mut depth = 0;
        for (at, letter) in rest.char_indices() {
            depth += i32::from(letter == '{') - i32::from(letter == '}');
            match (depth, letter) {
                (..=0, _) => break,
                (1, '{' | ',') => names.push(first(&rest[at + 1..])),
                _ => {}
            }
        }
    }
    names.into_iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_paths_and_in_braces() {
        let code = "use crate::{a::{x, y}, b}; use other::z; crate::c::run(d, e);";
        let names: Vec<_> = names_after("crate::", code).filter(|name| !name.is_empty()).collect();
        assert_eq!(names, ["a", "b", "c"]);
    }

    #[test]
    fn only_modules_on_a_cycle_are_left() {
        let graph = |edges: &[(&str, &str)]| -> Imports {
            edges.iter().map(|(from, to)| ((*from).to_owned(), [(*to).to_owned()].into())).collect()
        };
        assert_eq!(cycles(graph(&[("top", "a"), ("a", "b"), ("b", "a")])), graph(&[("a", "b"), ("b", "a")]));
        assert_eq!(cycles(graph(&[("top", "a"), ("a", "b")])), Imports::new());
    }
}
