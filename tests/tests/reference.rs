//! Checks that the pages in `docs/reference` that list the keys of files say what the code says, and that
//! those keys keep the promises to users of released versions.
//! `GROUNDSWELL_REWRITE=1` rewrites them.

use groundswell_tests::reference::PAGES;
use groundswell_tests::source_tree::workspace;

#[test]
fn the_references_of_files_are_current() {
    let rewrites = std::env::var_os("GROUNDSWELL_REWRITE").is_some_and(|value| value == "1");
    let mut stale = Vec::new();
    for page in PAGES {
        let text = page.render(workspace()).unwrap_or_else(|why| panic!("{}: {why}", page.name));
        let path = workspace().join("docs/reference").join(page.name);
        if rewrites {
            std::fs::write(&path, text).expect("a writable page");
        } else if std::fs::read_to_string(&path).ok() != Some(text) {
            stale.push(page.name);
        }
    }
    assert!(
        stale.is_empty(),
        "{stale:?} in docs/reference differ from the doc comments and from the prose in tests/src/reference. Change \
         those, and rewrite the pages with `GROUNDSWELL_REWRITE=1 cargo test --workspace --test reference`"
    );
}

/// Each page and heading, with the keys that released programs read there.
fn released_tables() -> Vec<(&'static str, &'static str, Vec<&'static str>)> {
    let lines = include_str!("released_keys.txt").lines().filter(|line| !line.starts_with('#'));
    let table = |line: &'static str| {
        let cells: Vec<&str> = line.split(" | ").collect();
        (cells[0], cells[1], cells[2].split(' ').collect())
    };
    lines.map(table).collect()
}

#[test]
fn every_released_key_is_still_read() {
    for page in PAGES {
        let tables = page.tables(workspace()).expect("its keys");
        for (_, heading, released) in released_tables().into_iter().filter(|table| table.0 == page.name) {
            let keys = tables.get(heading).unwrap_or_else(|| panic!("{} has lost {heading}", page.name));
            for name in released {
                let is_read =
                    keys.iter().any(|key| key.name == name || key.aliases.iter().any(|alias| alias == name));
                assert!(
                    is_read,
                    "{}, {heading}: `{name}` is gone. If it was renamed, keep it as an alias",
                    page.name
                );
            }
        }
    }
}

/// These files travel in signed documents, and the previous agent refuses a key that it does not know.
#[test]
fn every_new_key_of_a_signed_file_names_the_agent_that_it_needs() {
    let needs = format!("Needs agent {}.", env!("CARGO_PKG_VERSION"));
    let released = released_tables();
    for page in PAGES.iter().filter(|page| page.name != "agent.md") {
        for (heading, keys) in page.tables(workspace()).expect("its keys") {
            let is_released = |name: &str| {
                released
                    .iter()
                    .any(|table| table.0 == page.name && table.1 == heading && table.2.contains(&name))
            };
            for key in keys.iter().filter(|key| !is_released(&key.name)) {
                assert!(
                    key.meaning.contains(&needs),
                    "{}, {heading}: `{}` is new. Make a release that uses it require `AgentVersion::UNRELEASED`, in \
                     `min_agent::for_release` or by an extension, and end its doc comment with \"{needs}\"",
                    page.name,
                    key.name
                );
            }
        }
    }
}

/// Every agent of a fleet reads these keys.
#[test]
fn no_released_key_names_an_agent() {
    for page in PAGES {
        let tables = page.tables(workspace()).expect("its keys");
        for (_, heading, released) in released_tables().into_iter().filter(|table| table.0 == page.name) {
            let keys = tables.get(heading).into_iter().flatten();
            for key in keys.filter(|key| released.contains(&key.name.as_str())) {
                let older = key.meaning.replace(&format!("agent {}", env!("CARGO_PKG_VERSION")), "");
                assert!(
                    !older.to_lowercase().contains("needs agent"),
                    "{}, {heading}: `{}` is released, so take \"Needs agent\" out of its doc comment",
                    page.name,
                    key.name
                );
            }
        }
    }
}
