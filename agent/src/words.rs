//! Parses the command line, with the few things that clap's definitions cannot say.

use std::ffi::OsString;

use clap::error::{ContextKind, ContextValue, Error};
use clap::{Arg, ArgAction, ArgMatches, Command};

/// Parses `words`, which begin with the program's name, by the definitions in `root`.
pub(crate) fn parse(root: Command, words: impl Iterator<Item = OsString>) -> Result<ArgMatches, Error> {
    let words = common_options_last(&root, words);
    let shown = commands_shown_after(&root, &words);
    with_yes(root).try_get_matches_from(words).map_err(|error| hide_keys(suggest_only(&shown, error)))
}

/// Keeps a mistake from repeating an address, into which somebody may have put a key.
fn hide_keys(mut error: Error) -> Error {
    for kind in [ContextKind::InvalidValue, ContextKind::InvalidArg, ContextKind::InvalidSubcommand] {
        let Some(ContextValue::String(word)) = error.get(kind) else { continue };
        let Some((scheme, rest)) = word.split_once(':') else { continue };
        if scheme.to_lowercase().ends_with("s3") || (rest.starts_with("//") && rest.contains('@')) {
            let hidden = format!("{scheme}://...");
            error.insert(kind, ContextValue::String(hidden));
            // Its tips quote the word too.
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

/// Adds a hidden `--yes` to each command that has none, so that a script need not know which of them ask.
fn with_yes(command: Command) -> Command {
    if command.has_subcommands() {
        return command.mut_subcommands(with_yes);
    }
    if command.get_arguments().any(|arg| arg.get_long() == Some("yes")) {
        return command;
    }
    command.arg(Arg::new("yes").long("yes").action(ArgAction::SetTrue).hide(true))
}

/// The commands that the help lists for the last command in `words`.
fn commands_shown_after(root: &Command, words: &[OsString]) -> Vec<String> {
    let mut command = root;
    for word in words.iter().skip(1) {
        let Some(inner) = command.find_subcommand(word) else { break };
        command = inner;
    }
    let shown = command.get_subcommands().filter(|inner| !inner.is_hide_set());
    shown.map(Command::get_name).chain(["help"]).map(str::to_owned).collect()
}

/// Limits the suggestions for a mistyped command to `shown`. clap also suggests hidden ones, which only `swell` itself
/// should start.
fn suggest_only(shown: &[String], mut error: Error) -> Error {
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| shown.contains(name));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    error
}

/// Moves the common options behind the command's name. Of one that stands on both sides, clap would keep only one side.
pub(crate) fn common_options_last(root: &Command, words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let mut words = words.peekable();
    let mut names = Vec::from_iter(words.next());
    let mut options = Vec::new();
    let mut command = root;
    while let Some(word) = words.peek().map(|word| word.to_string_lossy().into_owned()) {
        let name = word.split('=').next().and_then(|name| name.strip_prefix("--"));
        let common = root.get_arguments().find(|arg| name.is_some() && arg.get_long() == name);
        if command.has_subcommands()
            && let Some(arg) = common
        {
            let has_value = arg.get_action().takes_values() && !word.contains('=');
            options.extend(words.next());
            if has_value {
                options.extend(words.next());
            }
        } else if let Some(inner) = command.find_subcommand(&word) {
            names.extend(words.next());
            command = inner;
        } else {
            break;
        }
    }
    names.into_iter().chain(options).chain(words).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    fn parse_line(line: &str) -> Result<ArgMatches, Error> {
        parse(Cli::command(), line.split(' ').map(OsString::from))
    }

    #[test]
    fn every_command_accepts_yes() {
        fn check(command: &Command) {
            let has_yes = command.get_arguments().any(|arg| arg.get_long() == Some("yes"));
            assert!(has_yes || command.has_subcommands(), "{}", command.get_name());
            command.get_subcommands().for_each(check);
        }
        check(&with_yes(Cli::command()));
        with_yes(Cli::command()).debug_assert();
        for line in ["fleet retire web-3", "component scale web 2", "fleet admit"] {
            parse_line(&format!("swell {line} --yes")).expect(line);
        }
    }

    #[test]
    fn a_key_in_an_address_is_never_repeated() {
        for command in [
            "fleet backup",
            "fleet restore",
            "fleet backup here",
            "fleet replace db-1 --backup",
            "fleet",
            "snapshot list db --backup",
            "snapshot restore db --at now --backup",
        ] {
            for address in ["s3://id:hush@shop?region=a", "S3:/id:hush@shop", "s3://shop?key=hush"] {
                let complaint =
                    parse_line(&format!("swell {command} {address}")).expect_err(command).to_string();
                assert!(complaint.contains("3://...") && !complaint.contains("hush"), "{complaint}");
            }
        }
    }

    #[test]
    fn hidden_commands_are_never_suggested() {
        let complaint = |line| parse_line(line).expect_err("mistyped").to_string();
        assert!(!complaint("swell exec").contains("exec-service"));
        assert!(!complaint("swell control").contains("control-bridge"));
        assert!(complaint("swell stauts").contains("'status'"));
        assert!(complaint("swell fleet retir").contains("'retire'"));
    }
}
