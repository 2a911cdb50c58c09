//! Checks on the source tree: imports, purity of the core, module headers and doc links.

use groundswell_tests::imports::{cycles, imports};
use groundswell_tests::source_tree::{
    PACKAGES, manual, module_file, pages, sources, workspace, workspace_dependencies, workspace_members,
};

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
const FORBIDDEN_BELOW_CLI: [&str; 9] = [
    "clap::",
    "indicatif",
    "console::Term",
    "print!(",
    "println!(",
    "stdin()",
    "stdout()",
    "io::stderr(),",
    "ExitCode",
];
/// Markers of unfinished work.
const LEFTOVERS: [&str; 4] = ["todo!(", "unimplemented!(", "dbg!(", "#[allow(dead_code)]"];

fn assert_no_problems(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

/// The folders of all crates. Each may use those before it; the first two use no other.
const LAYERS: [&str; 34] = [
    "protocol",
    "delta",
    "agent/units",
    "agent/chart",
    "simulator",
    "agent/release",
    "agent/settings",
    "agent/application",
    "agent/http",
    "agent/api",
    "agent/explain",
    "agent/history",
    "agent/config",
    "agent/storage",
    "agent/state",
    "agent/secrets",
    "agent/scrape",
    "agent/web",
    "agent/project",
    "agent/operations",
    "agent/terminal",
    "agent/console",
    // The operator's commands come before everything that runs an agent.
    "agent/cli",
    "agent/network",
    "agent/reporting",
    "agent/running",
    "agent/proxy",
    "agent/measuring",
    "agent/components",
    "agent/lab",
    "agent/daemon",
    "agent/bench",
    "agent",
    "tests",
];

#[test]
fn crates_depend_on_each_other_in_one_direction() {
    let mut members = workspace_members();
    members.retain(|member| !LAYERS.contains(&member.as_str()));
    assert!(members.is_empty(), "give these a place in LAYERS: {members:?}");
    for (place, package) in LAYERS.iter().enumerate() {
        let before = if place < 2 { &[] } else { &LAYERS[..place] };
        for used in workspace_dependencies(package) {
            let is_before = before.iter().any(|folder| folder.rsplit('/').next() == Some(&used));
            assert!(is_before, "{package} depends on {used}");
        }
    }
    assert_eq!(workspace_dependencies("agent/release"), ["delta", "protocol", "units"]);
}

#[test]
fn no_crate_has_a_cycle_between_its_top_level_modules() {
    let mut problems = Vec::new();
    // The core is left out: its documents, facts and rules are defined in terms of each other.
    for package in LAYERS.into_iter().filter(|package| *package != "protocol") {
        let left = cycles(imports(package));
        problems.extend(left.iter().map(|(module, used)| format!("{package}: {module} imports {used:?}")));
    }
    assert_no_problems(&problems);
}

#[test]
fn the_core_uses_no_clock_io_or_randomness() {
    let mut problems = Vec::new();
    for source in sources("protocol/src").iter().filter(|source| !source.is_test) {
        for (number, line) in source.code() {
            for word in FORBIDDEN_IN_PROTOCOL.iter().filter(|word| line.contains(*word)) {
                problems.push(format!("{}:{number}: {word}", source.path.display()));
            }
        }
    }
    assert_no_problems(&problems);
}

/// The console and the page run the same code as the command line, on screens that are not its to write on.
#[test]
fn no_library_of_the_operator_prints_prompts_or_parses_arguments() {
    let below_terminal = LAYERS.into_iter().take_while(|package| *package != "agent/terminal");
    let mut problems = Vec::new();
    for package in below_terminal.filter(|package| package.starts_with("agent/")) {
        for source in sources(&format!("{package}/src")).iter().filter(|source| !source.is_test) {
            for (number, line) in source.code() {
                for word in FORBIDDEN_BELOW_CLI.iter().filter(|word| line.contains(*word)) {
                    problems.push(format!("{}:{number}: {word}", source.path.display()));
                }
            }
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn no_placeholders_or_debug_macros_remain() {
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
    assert_no_problems(&problems);
}

/// The scripts in `.ci` choose tests by these reasons, so a test with another would run nowhere, or in the wrong place.
#[test]
fn every_ignored_test_gives_a_reason_that_the_guide_for_contributors_lists() {
    let guide = std::fs::read_to_string(workspace().join("CONTRIBUTING.md")).expect("the guide");
    let mut problems = Vec::new();
    for source in PACKAGES.iter().flat_map(|package| sources(package)) {
        let lines: Vec<&str> = source.text.lines().map(str::trim).collect();
        for pair in lines.windows(2).filter(|pair| pair[0].starts_with("#[ignore")) {
            let reason = pair[0].split('"').nth(1).unwrap_or("no reason");
            let is_last_attribute = pair[1].starts_with("fn ") || pair[1].starts_with("async fn ");
            if !guide.contains(&format!("`{reason}`")) || !is_last_attribute {
                problems.push(format!(
                    "{}: {} needs a listed reason, and `fn` after it",
                    source.path.display(),
                    pair[0]
                ));
            }
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn every_module_has_a_header_comment() {
    let mut problems = Vec::new();
    let all: Vec<_> = PACKAGES.iter().flat_map(|package| sources(package)).collect();
    for source in &all {
        for (number, name, _) in source.modules() {
            let file = module_file(&source.path, name);
            let module = file.and_then(|path| all.iter().find(|source| source.path == path));
            if module.is_some_and(|module| !module.is_test && !module.text.starts_with("//!")) {
                problems.push(format!("{}:{number}: `{name}` has no header", source.path.display()));
            }
        }
    }
    assert_no_problems(&problems);
}

#[test]
fn every_link_in_the_docs_resolves() {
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
    assert_no_problems(&problems);
}

/// The site that mdBook builds contains only the files in `docs`.
#[test]
fn the_manual_links_only_to_its_own_files() {
    let manual = manual();
    let mut problems = Vec::new();
    for page in pages().iter().filter(|page| page.path.starts_with(&manual)) {
        for link in page.links() {
            if !link.target.starts_with(&manual) || link.target.is_dir() {
                problems.push(format!("{}:{}: {}", page.path.display(), link.line, link.written));
            }
        }
    }
    assert_no_problems(&problems);
}

/// mdBook leaves out a page that `SUMMARY.md` does not list.
#[test]
fn every_page_of_the_manual_is_in_its_summary() {
    let manual = manual();
    let pages = pages();
    let summary = pages.iter().find(|page| page.path == manual.join("SUMMARY.md")).expect("docs/SUMMARY.md");
    let listed = summary.links();
    let mut problems = Vec::new();
    for page in pages.iter().filter(|page| page.path.starts_with(&manual) && page.path != summary.path) {
        if !listed.iter().any(|link| link.target == page.path) {
            problems.push(format!("{} is not in SUMMARY.md", page.path.display()));
        }
    }
    assert_no_problems(&problems);
}
