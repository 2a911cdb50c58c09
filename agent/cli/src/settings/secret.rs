//! `swell secret`: sets, rotates and lists the secrets in a folder of settings.

use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use clap::{Args, Subcommand};
use groundswell_release::definition::is_secret_name;
use groundswell_release::disk::write_atomic;
use groundswell_release::encryption::source::{FileSource, KeySource};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_release::text;
use groundswell_settings::folder::File;
use groundswell_settings::overlay::Overlay;
use groundswell_settings::secrets::{self, About, Stored, VALUE_BYTES_MAX};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_terminal::{clock, prompt};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, when};
use serde_json::json;

use super::folder::{FolderArgs, OverlayArgs, Settings};
use super::publish::{Edit, SaveArgs};
use crate::context::Context;
use crate::options::parse_time;
use crate::secrets_key::{self, SecretsKeyArgs};

/// Sets, rotates and lists the secrets in a folder of settings
#[derive(Subcommand, Debug)]
pub enum SecretVerb {
    Set(Box<SetArgs>),
    Rotate(Box<RotateArgs>),
    List(ListArgs),
    Rekey(RekeyArgs),
}

#[derive(Args, Debug)]
#[group(multiple = false)]
struct ValueArgs {
    /// Make a random value of 48 hexadecimal digits
    #[arg(long)]
    generate: bool,
    /// Read the value from this file; `-` is standard input
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Take what this shell command prints; it gets the secret's name in $SWELL_SECRET
    #[arg(long, value_name = "COMMAND")]
    from_command: Option<String>,
}

/// Encrypts a value into the folder
#[derive(Args, Debug)]
#[command(
    after_help = "Without an option the value is asked for, or read from standard input. A value of one line loses its line end.

EXAMPLES:
  swell secret set db-password --generate --rotate-every 90d
  swell secret set tls-key --file server.key --class web
  swell secret set api-token --ring production --publish"
)]
pub struct SetArgs {
    #[arg(value_parser = parse_name)]
    name: String,
    #[arg(hide = true)]
    misplaced: Option<String>,
    #[command(flatten)]
    value: ValueArgs,
    /// Keep the bytes exactly, line end included
    #[arg(long)]
    raw: bool,
    /// When it is due for rotation, such as 90d, or never [default: as before]
    #[arg(long, value_name = "TIME", value_parser = parse_interval)]
    rotate_every: Option<u64>,
    #[command(flatten)]
    overlay: OverlayArgs,
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    save: SaveArgs,
}

/// Gives secrets new values
#[derive(Args, Debug)]
#[command(
    after_help = "A generated secret gets another random value. Without an overlay's option it is rotated in all overlays.

EXAMPLES:
  swell secret rotate db-password --publish --wait
  swell secret rotate api-token --from-command ./new-token
  swell secret rotate --due --publish --wait       # every day, from a timer"
)]
pub struct RotateArgs {
    #[arg(value_name = "NAME", required_unless_present = "due")]
    names: Vec<String>,
    /// Only those whose time has come; does nothing if there are none
    #[arg(long)]
    due: bool,
    #[command(flatten)]
    value: ValueArgs,
    #[command(flatten)]
    overlay: OverlayArgs,
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    save: SaveArgs,
}

/// Lists the secrets, who gets them and when they are due; never their values
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell secret list
  swell history --kind secret       # which service was given which value")]
pub struct ListArgs {
    #[command(flatten)]
    folder: FolderArgs,
}

/// Encrypts all secrets for another key; their values stay, so nothing needs publishing
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell secret rekey --to new-secrets.key
  swell secret rekey --to 'command:./aws-kms alias/groundswell'")]
pub struct RekeyArgs {
    /// The new key: a file, which is made if there is none, or `command:PROGRAM`
    #[arg(long, value_name = "KEY")]
    to: String,
    #[command(flatten)]
    from: SecretsKeyArgs,
    #[command(flatten)]
    folder: FolderArgs,
}

fn parse_name(text: &str) -> Result<String, String> {
    is_secret_name(text)
        .then(|| text.to_owned())
        .ok_or_else(|| "a name has letters, digits and _-. and does not end in .previous".to_owned())
}

/// In seconds; 0 for never.
fn parse_interval(text: &str) -> Result<u64, String> {
    if text.eq_ignore_ascii_case("never") { Ok(0) } else { parse_time(text).map(|time| time.as_secs()) }
}

pub(crate) fn run(verb: SecretVerb, context: &Context) -> Result<CommandOutput, CliError> {
    match verb {
        SecretVerb::Set(args) => set(&args, context),
        SecretVerb::Rotate(args) => rotate(&args, context),
        SecretVerb::List(args) => list(&args.folder.open(context)?, context.screen),
        SecretVerb::Rekey(args) => rekey(&args, context),
    }
}

fn read_limited(from: impl Read) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(VALUE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map(|_| bytes)
}

fn output_of(command: &str, name: &str) -> std::io::Result<Vec<u8>> {
    let mut child =
        Command::new("sh").args(["-c", command]).env("SWELL_SECRET", name).stdout(Stdio::piped()).spawn()?;
    let bytes = child.stdout.take().map(read_limited).transpose()?.unwrap_or_default();
    match child.wait()? {
        status if status.success() || bytes.len() > VALUE_BYTES_MAX => Ok(bytes),
        status => Err(std::io::Error::other(format!("its command failed ({status})"))),
    }
}

/// Without what `echo` and editors add to one line.
fn trimmed(bytes: Vec<u8>) -> Vec<u8> {
    let has_mark =
        [&[0xEF, 0xBB, 0xBF][..], &[0xFF, 0xFE], &[0xFE, 0xFF]].iter().any(|mark| bytes.starts_with(mark));
    let text =
        if has_mark { text::decode(bytes.clone()).ok() } else { String::from_utf8(bytes.clone()).ok() };
    let Some(text) =
        text.filter(|text| !text.contains(|letter: char| letter.is_control() && !"\r\n\t".contains(letter)))
    else {
        return bytes;
    };
    let line = text.trim_end_matches(['\r', '\n']);
    if line.contains('\n') { text.into_bytes() } else { line.into() }
}

impl ValueArgs {
    fn is_given(&self) -> bool {
        self.generate || self.file.is_some() || self.from_command.is_some()
    }

    fn read(&self, name: &str, is_raw: bool) -> Result<Vec<u8>, Problem> {
        let what = format!("cannot set the secret {name}");
        let unread =
            |error: std::io::Error| Problem::bad_input(&what, error.to_string(), "nothing was changed");
        let bytes = match (self.file.as_deref().filter(|path| *path != Path::new("-")), &self.from_command) {
            _ if self.generate => secrets::generate()?.into_bytes(),
            (Some(path), _) => std::fs::File::open(path)
                .and_then(read_limited)
                .map_err(|error| Problem::reading(path, &error))?,
            (_, Some(command)) => output_of(command, name).map_err(unread)?,
            _ if std::io::stdin().is_terminal() => {
                prompt::secret(&format!("Value of {name}: "))?.into_bytes()
            }
            _ => read_limited(std::io::stdin()).map_err(unread)?,
        };
        if bytes.len() > VALUE_BYTES_MAX {
            return Err(Problem::bad_input(
                what,
                "a secret has at most 1 MiB",
                "release large files with `swell release build --encrypt`",
            ));
        }
        let bytes = if is_raw { bytes } else { trimmed(bytes) };
        if bytes.is_empty() {
            return Err(Problem::bad_input(
                what,
                "its value is empty",
                "give one on standard input, or use --file or --generate",
            ));
        }
        Ok(bytes)
    }
}

/// Each with its overlay and its name.
fn all_secrets(settings: &Settings) -> impl Iterator<Item = (&Overlay, &str, &File)> {
    settings.folder.files().filter_map(|(overlay, path, file)| Some((overlay, secrets::name_of(path)?, file)))
}

fn unreadable(mistake: groundswell_settings::Mistake) -> CliError {
    CliError::new(
        Code::BadInput,
        format!("cannot read {}", mistake.file),
        mistake.why,
        "see `swell secret set --help`",
    )
}

/// Who lacks the key can still encrypt for it.
fn source_for_writing(settings: &Settings, save: &SaveArgs) -> Result<Box<dyn KeySource>, CliError> {
    let named = &save.how.secrets_key;
    let used =
        all_secrets(settings).find_map(|(.., file)| Stored::read(file).ok()).map(|stored| stored.key.by);
    Ok(match (named.existing(&settings.context)?, used) {
        (Some(source), used) => {
            if used.is_some_and(|used| used != source.id()) {
                prompt::print_note(
                    "warning: other secrets here have another key, and a release needs one for all: see `swell secret rekey`",
                );
            }
            source
        }
        (None, Some(used)) => match used.parse() {
            Ok(public) => Box::new(FileSource::of_public(public)),
            Err(_) => named.needed(&settings.context)?,
        },
        (None, None) => named.existing_or_new(&settings.context)?,
    })
}

impl Edit {
    fn add_secret(&mut self, settings: &Settings, overlay: &Overlay, name: &str, stored: &Stored) {
        let path = secrets::path_of(name);
        let old = settings.folder.overlays.get(overlay).and_then(|files| files.get(&path));
        let origin = old.map_or_else(|| overlay.path(&path), |old| old.origin.clone());
        self.lines.push(format!("secret {name} for {overlay}: value {:.8}", stored.about.id));
        self.files.push((
            overlay.clone(),
            path,
            File { origin, bytes: stored.to_bytes(), is_executable: false },
        ));
        self.may_undo &= stored.about.is_generated;
    }
}

fn about(rotate_every_s: Option<u64>, is_generated: bool) -> Result<About, Problem> {
    Ok(About {
        id: secrets::generate()?,
        set_unix_s: unix_seconds(),
        rotate_every_s,
        is_generated,
        is_unmasked: false,
    })
}

fn set(args: &SetArgs, context: &Context) -> Result<CommandOutput, CliError> {
    if args.misplaced.is_some() {
        let why = "a value on the command line stays in the shell's history";
        let todo = "leave it out to be asked for it, or use --file";
        return Err(CliError::new(Code::Usage, format!("cannot set the secret {}", args.name), why, todo));
    }
    let settings = args.folder.lock(context)?;
    let overlay = settings.overlay(&args.overlay)?.unwrap_or_default();
    let value = args.value.read(&args.name, args.raw)?;
    let old = all_secrets(&settings).find(|(of, name, _)| **of == overlay && *name == args.name);
    let every =
        args.rotate_every.or_else(|| secrets::about(old?.2).ok()?.rotate_every_s).filter(|every| *every > 0);
    let stored = Stored::new(
        value,
        about(every, args.value.generate)?,
        source_for_writing(&settings, &args.save)?.as_ref(),
    )?;
    let mut edit = Edit { files: Vec::new(), lines: Vec::new(), may_undo: true };
    edit.add_secret(&settings, &overlay, &args.name, &stored);
    args.save.save(settings, &edit, context.screen)
}

fn rotate(args: &RotateArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let settings = args.folder.lock(context)?;
    let only = settings.overlay(&args.overlay)?;
    let all: Vec<_> = all_secrets(&settings)
        .filter(|(overlay, ..)| only.as_ref().is_none_or(|only| only == *overlay))
        .collect();
    let names: Vec<&str> = all.iter().map(|(_, name, _)| *name).collect();
    if let Some(name) = args.names.iter().find(|name| !names.contains(&name.as_str())) {
        let todo = nearest(name, &names)
            .map_or_else(|| "see `swell secret list`".to_owned(), |near| format!("did you mean {near}?"));
        return Err(CliError::new(
            Code::NotFound,
            format!("cannot rotate {name}"),
            "there is no such secret here",
            todo,
        ));
    }
    let mut chosen = Vec::new();
    let mut by_hand = Vec::new();
    for (overlay, name, file) in all
        .into_iter()
        .filter(|(_, name, _)| args.names.is_empty() || args.names.iter().any(|one| one == name))
    {
        let old = secrets::about(file).map_err(unreadable)?;
        if !args.due || old.due_unix_s().is_some_and(|due| due <= unix_seconds()) {
            if old.is_generated || args.value.is_given() {
                chosen.push((overlay, name, old));
            } else {
                by_hand.push(name);
            }
        }
    }
    if args.value.file.is_some() && chosen.len() > 1 {
        return Err(CliError::new(
            Code::Usage,
            "nothing was rotated",
            "one file would become the value of several secrets",
            "name one secret, and its overlay",
        ));
    }
    let needs_value =
        format!("{} was not generated here, so its new value must be given", by_hand.join(", "));
    if !by_hand.is_empty() && (chosen.is_empty() || !args.due) {
        return Err(CliError::new(
            Code::Usage,
            "nothing was rotated",
            needs_value,
            "add --file, --from-command or --generate",
        ));
    }
    if chosen.is_empty() {
        return Ok(CommandOutput::new(
            "no secret is due\n".to_owned(),
            &json!({ "changes": [], "warnings": [], "published": null }),
        ));
    }
    if !by_hand.is_empty() {
        prompt::print_note(&format!("warning: {needs_value}"));
    }
    let source = source_for_writing(&settings, &args.save)?;
    let mut edit = Edit { files: Vec::new(), lines: Vec::new(), may_undo: true };
    for (overlay, name, old) in chosen {
        let generates = args.value.generate || !args.value.is_given();
        let value =
            if generates { secrets::generate()?.into_bytes() } else { args.value.read(name, false)? };
        edit.add_secret(
            &settings,
            overlay,
            name,
            &Stored::new(value, about(old.rotate_every_s, generates)?, source.as_ref())?,
        );
    }
    args.save.save(settings, &edit, context.screen)
}

fn list(settings: &Settings, screen: Screen) -> Result<CommandOutput, CliError> {
    let now = unix_seconds();
    let mut rows = Vec::new();
    let mut reports = Vec::new();
    for (overlay, name, file) in all_secrets(settings) {
        let about = secrets::about(file).map_err(unreadable)?;
        let key = Stored::read(file).ok().map(|stored| stored.key.by);
        let due = about.due_unix_s().map_or_else(
            || "never".to_owned(),
            |due| if due <= now { "now".to_owned() } else { when(due, now) },
        );
        let set = clock::local_time(about.set_unix_s.saturating_mul(1000));
        rows.push([
            name.to_owned(),
            overlay.to_string(),
            format!("{:.8}", about.id),
            set,
            due,
            format!("{:.8}", key.as_deref().unwrap_or("sealed")),
        ]);
        reports.push(json!({ "name": name, "for": overlay.to_string(), "file": file.origin, "key": key, "due_unix_s": about.due_unix_s(), "about": about }));
    }
    rows.sort();
    let text = if rows.is_empty() {
        "no secrets\n".to_owned()
    } else {
        table(screen, ["SECRET", "FOR", "VALUE", "SET", "DUE", "KEY"], &rows)
    };
    Ok(CommandOutput::new(text, &json!({ "secrets": reports })))
}

fn rekey(args: &RekeyArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let settings = args.folder.lock(context)?;
    let old = args.from.needed(&settings.context)?;
    if !args.to.starts_with("command:") && !Path::new(&args.to).exists() {
        secrets_key::make(Path::new(&args.to))?;
    }
    let new = secrets_key::open(&args.to, context)?;
    let mut files = Vec::new();
    for (.., file) in all_secrets(&settings) {
        let stored = Stored::read(file).map_err(unreadable)?;
        // An earlier run may have been cut off.
        let value = stored
            .value(&file.origin, old.as_ref())
            .or_else(|problem| stored.value(&file.origin, new.as_ref()).map_err(|_| problem))?;
        let anew = Stored::new(value, stored.about, new.as_ref())?;
        anew.value(&file.origin, new.as_ref())?;
        files.push((settings.path.join(&file.origin), anew.to_bytes()));
    }
    files.iter().try_for_each(|(path, bytes)| write_atomic(path, bytes, 0o644))?;
    let text = format!(
        "encrypted {} for {}\nnext: name it with --secrets-key or $SWELL_SECRETS_KEY from now on\n",
        count(files.len() as u64, "secret"),
        args.to
    );
    Ok(CommandOutput::new(text, &json!({ "secrets": files.len(), "key": new.id() })))
}
