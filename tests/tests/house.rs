//! Checks on the source tree: crate dependencies, purity of the core, file length, module headers and doc links.

use groundswell_tests::house::{PACKAGES, SECTIONS, module_file, pages, siblings, sources};

const FILE_LINES_MAX: usize = 600;
/// The core must be deterministic: no clocks, randomness, threads, I/O or randomly ordered maps.
const FORBIDDEN_IN_PROTOCOL: [&str; 17] = [
    "std::time",
    "std::thread",
    "std::fs",
    "std::net",
    "std::env",
    "std::io",
    "std::process",
    "std::sync::Mutex",
    "Instant::now",
    "SystemTime",
    "HashMap",
    "HashSet",
    "tokio",
    "libp2p",
    "rand::",
    "getrandom",
    "println!",
];
/// Markers of unfinished work.
const LEFTOVERS: [&str; 4] = ["todo!(", "unimplemented!(", "dbg!(", "#[allow(dead_code)]"];

fn check(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn crates_depend_on_each_other_in_one_direction() {
    let allowed: [(&str, &[&str]); 7] = [
        ("protocol", &[]),
        ("delta", &[]),
        ("simulator", &["protocol", "delta"]),
        ("agent/release", &["protocol", "delta"]),
        ("agent/daemon", &["protocol", "delta", "release"]),
        ("agent/lab", &["protocol", "delta", "release", "daemon"]),
        ("agent", &["protocol", "delta", "release", "daemon", "lab"]),
    ];
    for (package, allowed) in allowed {
        for used in SECTIONS.iter().flat_map(|section| siblings(package, section)) {
            assert!(allowed.contains(&used.as_str()), "{package} depends on {used}");
        }
    }
    assert_eq!(siblings("agent/release", "dependencies"), ["delta", "protocol"]);
}

#[test]
fn the_core_knows_no_clock_no_disk_no_network_and_no_chance() {
    let mut problems = Vec::new();
    for source in sources("protocol/src").iter().filter(|source| !source.is_test) {
        for (number, line) in source.code() {
            for word in FORBIDDEN_IN_PROTOCOL.iter().filter(|word| line.contains(*word)) {
                problems.push(format!("{}:{number}: {word}", source.path.display()));
            }
        }
    }
    check(&problems);
}

#[test]
fn no_file_is_longer_than_a_head_can_hold() {
    let mut problems = Vec::new();
    for source in PACKAGES.iter().flat_map(|package| sources(package)) {
        let lines = source.text.lines().count();
        if lines > FILE_LINES_MAX {
            problems.push(format!("{}: {lines} lines", source.path.display()));
        }
    }
    check(&problems);
}

#[test]
fn nothing_half_made_is_left() {
    let mut problems = Vec::new();
    for source in PACKAGES.iter().flat_map(|package| sources(package)) {
        for (number, line) in source.code() {
            for word in
                LEFTOVERS.iter().filter(|word| line.contains(*word) && !line.starts_with("const LEFTOVERS"))
            {
                problems.push(format!("{}:{number}: {word}", source.path.display()));
            }
        }
    }
    check(&problems);
}

#[test]
fn every_room_says_what_it_is() {
    let mut problems = Vec::new();
    let all: Vec<_> = PACKAGES.iter().flat_map(|package| sources(package)).collect();
    for source in &all {
        for (number, name, _) in source.modules() {
            let room = module_file(&source.path, name);
            let room = room.and_then(|path| all.iter().find(|source| source.path == path));
            if room.is_some_and(|room| !room.is_test && !room.text.starts_with("//!")) {
                problems.push(format!("{}:{number}: `{name}` has no header", source.path.display()));
            }
        }
    }
    check(&problems);
}

#[test]
fn every_link_of_the_docs_leads_somewhere() {
    let pages = pages();
    let mut problems = Vec::new();
    for page in &pages {
        for link in page.links() {
            let is_there = link.heading.is_empty() && link.target.exists()
                || pages.iter().any(|page| page.path == link.target && page.has_heading(link.heading));
            if !is_there {
                problems.push(format!("{}:{}: {}", page.path.display(), link.line, link.written));
            }
        }
    }
    check(&problems);
}
