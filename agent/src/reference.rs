//! Writes `docs/reference/commands.md` from the definitions of `--help`, and checks that it is current.

use std::fmt::Write;
use std::path::Path;

use clap::{Arg, Command, CommandFactory};

use crate::Cli;

const INTRODUCTION: &str = "# Commands

Every command of `swell`, as `swell COMMAND --help` describes it. This page is generated from the program.
[The command line](../command-line.md) explains which agent and which keys a command uses, and its exit codes.
";

/// Outside backticks, Markdown would take `<NAME>` for HTML and `[table]` for a link.
fn escaped(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.replace('<', "&lt;").replace('[', "\\[").replace('*', "\\*").replace('$', "\\$"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`")
}

fn option_row(arg: &Arg) -> String {
    let value =
        arg.get_value_names().map_or_else(|| arg.get_id().as_str().to_uppercase(), |names| names.join(" "));
    let short = arg.get_short().map(|letter| format!("-{letter}, ")).unwrap_or_default();
    let aliases: String =
        arg.get_visible_aliases().into_iter().flatten().flat_map(|alias| [", --", alias]).collect();
    let name = match arg.get_long() {
        Some(long) if arg.get_action().takes_values() => format!("{short}--{long}{aliases} {value}"),
        Some(long) => format!("{short}--{long}{aliases}"),
        None => value,
    };
    let mut help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    if arg.get_action().takes_values() {
        let choices: Vec<String> =
            arg.get_possible_values().iter().map(|choice| choice.get_name().to_owned()).collect();
        if !choices.is_empty() {
            let _ = write!(help, " [one of: {}]", choices.join(", "));
        }
        let defaults = arg
            .get_default_values()
            .iter()
            .filter(|value| !value.is_empty() && !arg.is_hide_default_value_set());
        help.extend(defaults.map(|value| format!(" [default: {}]", value.display())));
    }
    let [name, help] = [name, escaped(&help.replace('\n', " "))].map(|cell| cell.replace('|', "\\|"));
    format!("| `{name}` | {help} |\n")
}

fn options(command: &Command) -> String {
    let rows: String = command.get_arguments().filter(|arg| !arg.is_hide_set()).map(option_row).collect();
    if rows.is_empty() { rows } else { format!("\n| argument | meaning |\n|---|---|\n{rows}") }
}

fn describe(command: &Command, above: &str, page: &mut String) {
    let name = format!("{above} {}", command.get_name());
    let about = command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default();
    let level = if above == "swell" { "##" } else { "###" };
    let _ =
        write!(page, "\n{level} {name}\n\n{}.\n{}", escaped(about.trim_end_matches('.')), options(command));
    if let Some(help) = command.get_after_help() {
        let _ = write!(page, "\n```text\n{help}\n```\n");
    }
    command
        .get_subcommands()
        .filter(|inner| !inner.is_hide_set())
        .for_each(|inner| describe(inner, &name, page));
}

#[test]
fn the_reference_of_commands_is_current() {
    let root = Cli::command();
    let mut page = format!("{INTRODUCTION}\n## Options of every command\n{}", options(&root));
    root.get_subcommands()
        .filter(|command| !command.is_hide_set())
        .for_each(|command| describe(command, "swell", &mut page));
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/reference/commands.md");
    if std::env::var_os("GROUNDSWELL_REWRITE").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_current, "docs/reference/commands.md is outdated: run this test with GROUNDSWELL_REWRITE=1");
}
