//! Tests that every example in the help texts parses and fits a terminal.

use crate::Cli;
use clap::{CommandFactory, Parser};

/// Terminal width.
const COLUMNS: usize = 80;
/// Replaces abbreviated keys such as `3b1f...`.
const KEY: &str = "3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f3b1f";

/// The commands in a help text, each on one line, without its comment.
fn examples(help: &str) -> Vec<String> {
    let joined = help.replace("\\\n", " ");
    let commands = joined.lines().filter(|line| line.starts_with("  swell "));
    commands.map(|line| line.split(" #").next().unwrap_or_default().trim().to_owned()).collect()
}

/// Minimal shell word splitting.
fn split_words(command: &str) -> Vec<String> {
    let mut words = Vec::new();
    for (index, part) in command.split('\'').enumerate() {
        if index % 2 == 1 {
            words.push(part.to_owned());
        } else {
            words.extend(part.split_whitespace().map(ToOwned::to_owned));
        }
    }
    // Drop output redirection.
    words.truncate(words.iter().position(|word| word == ">").unwrap_or(words.len()));
    let expand_key = |word: String| match word.split_once("...") {
        Some((start, "")) => match start.split_once('=') {
            Some((role, _)) => format!("{role}={KEY}"),
            None => KEY.to_owned(),
        },
        _ => word,
    };
    words.into_iter().map(expand_key).collect()
}

fn check(command: &clap::Command, checked: &mut usize) {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let shown = help.split("EXAMPLES:").nth(1).unwrap_or_default();
    for line in shown.lines() {
        let is_typed = line.starts_with("  swell ") || line.starts_with("      ");
        assert!(!is_typed || line.chars().count() <= COLUMNS, "too wide for a terminal: {line}");
        assert!(
            !line.starts_with("  swell ") || !line.contains('`'),
            "a shell would execute the backticks: {line}"
        );
    }
    for example in examples(shown).iter().filter(|example| !example.contains("$(")) {
        if let Err(error) = Cli::try_parse_from(split_words(example)) {
            panic!("{example}\n{error}");
        }
        *checked += 1;
    }
    command.get_subcommands().for_each(|verb| check(verb, checked));
}

#[test]
fn every_help_example_parses() {
    let mut checked = 0;
    check(&Cli::command(), &mut checked);
    assert!(checked > 50, "only {checked} examples were found");
}
