//! `swell secret`: sets, rotates and lists the secrets in a folder of settings.

use std::path::Path;

use clap::{Args, Subcommand};
use groundswell_release::definition::is_secret_name;
use groundswell_release::disk::write_atomic;
use groundswell_release::encryption::source::{FileSource, KeySource};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_settings::folder::File;
use groundswell_settings::overlay::Overlay;
use groundswell_settings::secrets::{self, About, Stored};
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::clock::{local_time, unix_seconds};
use groundswell_units::formatting::{count, when};
use serde_json::json;

use super::folder::{FolderArgs, OverlayArgs, Settings};
use super::publish::{Edit, EditedFile, SaveArgs};
use super::secret_value::ValueArgs;
use crate::context::Context;
use crate::options::parse_time;
use crate::secrets_key::{self, SecretsKey};

/// Sets, rotates and lists the secrets in a settings directory
#[derive(Subcommand, Debug)]
pub enum SecretVerb {
    Set(Box<SetArgs>),
    Rotate(Box<RotateArgs>),
    List(ListArgs),
    Rekey(RekeyArgs),
}

/// Encrypts a secret and stores it in the settings directory
#[derive(Args, Debug)]
#[command(
    after_help = "Without an option, you are prompted for the value, or it is read from standard input. A trailing \
        newline is removed from a single-line value.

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
    /// Keep the value exactly as given, including a trailing newline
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
    after_help = "A generated secret gets another random value. Unless an option selects an overlay, it is rotated \
        in all overlays.

EXAMPLES:
  swell secret rotate db-password --publish --wait
  swell secret rotate api-token --from-command ./new-token
  swell secret rotate --due --publish --wait       # every day, from a timer"
)]
pub struct RotateArgs {
    #[arg(value_name = "NAME", required_unless_present = "due")]
    names: Vec<String>,
    /// Only the secrets that are due for rotation; does nothing if there are none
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

/// Re-encrypts all secrets with another key. Their values do not change, so nothing needs publishing
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell secret rekey --to new-secrets.key
  swell secret rekey --to 'command:./aws-kms alias/groundswell'")]
pub struct RekeyArgs {
    /// The new key: a file, which is created if it does not exist, or `command:PROGRAM`
    #[arg(long, value_name = "KEY")]
    to: String,
    #[command(flatten)]
    from: SecretsKey,
    #[command(flatten)]
    folder: FolderArgs,
}

fn parse_name(text: &str) -> Result<String, String> {
    if !is_secret_name(text) {
        return Err("a name has letters, digits and _-. and does not end in .previous".to_owned());
    }
    Ok(text.to_owned())
}

/// Parses an interval into seconds, where 0 stands for never.
fn parse_interval(text: &str) -> Result<u64, String> {
    if text.eq_ignore_ascii_case("never") { Ok(0) } else { parse_time(text).map(|time| time.as_secs()) }
}

pub fn run(verb: SecretVerb, context: &Context) -> Result<CommandOutput, Problem> {
    match verb {
        SecretVerb::Set(args) => set(&args, context),
        SecretVerb::Rotate(args) => rotate(&args, context),
        SecretVerb::List(args) => list(&args.folder.open(context)?, context.screen),
        SecretVerb::Rekey(args) => rekey(&args, context),
    }
}

/// The file that holds a secret for one overlay.
struct Secret<'a> {
    overlay: &'a Overlay,
    name: &'a str,
    file: &'a File,
}

fn all_secrets(settings: &Settings) -> impl Iterator<Item = Secret<'_>> {
    settings.folder.files().filter_map(|(overlay, path, file)| {
        let name = secrets::name_of(path)?;
        Some(Secret { overlay, name, file })
    })
}

fn unreadable(mistake: groundswell_settings::Mistake) -> Problem {
    Problem::bad_input(format!("cannot read {}", mistake.file), mistake.why, "see `swell secret set --help`")
}

/// Returns the key to encrypt new values for: the operator's, else that of the folder's secrets, else a new one.
fn source_for_writing(settings: &Settings, save: &SaveArgs) -> Result<Box<dyn KeySource>, Problem> {
    let key_args = &save.how.secrets_key;
    let any_secret = all_secrets(settings).find_map(|secret| Stored::read(secret.file).ok());
    let Some(key_in_use) = any_secret.map(|stored| stored.key.by) else {
        return Ok(key_args.existing_or_new(&settings.context)?);
    };

    if let Some(source) = key_args.existing(&settings.context)? {
        if source.id() != key_in_use {
            prompt::print_note(
                "warning: other secrets here have another key, and a release needs one for all: see `swell secret rekey`",
            );
        }
        return Ok(source);
    }

    // Somebody who lacks the key can still encrypt for its public half.
    match key_in_use.parse() {
        Ok(public) => Ok(Box::new(FileSource::of_public(public))),
        Err(_) => Ok(key_args.needed(&settings.context)?),
    }
}

impl Edit {
    fn add_secret(&mut self, settings: &Settings, overlay: &Overlay, name: &str, stored: &Stored) {
        let path = secrets::path_of(name);
        let old = settings.folder.overlays.get(overlay).and_then(|files| files.get(&path));
        let origin = old.map_or_else(|| overlay.path(&path), |old| old.origin.clone());
        self.lines.push(format!("secret {name} for {overlay}: value {:.8}", stored.about.id));
        let file = File { origin, bytes: stored.to_bytes(), is_executable: false };
        self.files.push(EditedFile { overlay: overlay.clone(), name: path, file });
        self.may_undo &= stored.about.is_generated;
    }
}

/// Returns the description of a value that is set now.
pub fn about(rotate_every_s: Option<u64>, is_generated: bool) -> Result<About, Problem> {
    Ok(About { rotate_every_s, is_generated, ..About::now()? })
}

fn set(args: &SetArgs, context: &Context) -> Result<CommandOutput, Problem> {
    if args.misplaced.is_some() {
        let why = "a value on the command line stays in the shell's history";
        let todo = "leave it out to be asked for it, or use --file";
        return Err(Problem::usage(format!("cannot set the secret {}", args.name), why, todo));
    }
    let settings = args.folder.lock(context)?;
    let overlay = settings.overlay(&args.overlay)?.unwrap_or_default();
    let value =
        if args.raw { args.value.read_raw(&args.name)? } else { args.value.read_trimmed(&args.name)? };
    let interval_s = args.rotate_every.or_else(|| previous_interval(&settings, &overlay, &args.name));
    let about = about(interval_s.filter(|seconds| *seconds > 0), args.value.generate)?;
    let source = source_for_writing(&settings, &args.save)?;
    let stored = Stored::new(value, about, source.as_ref())?;

    let mut edit = Edit { files: Vec::new(), lines: Vec::new(), note: None, may_undo: true };
    edit.add_secret(&settings, &overlay, &args.name, &stored);
    args.save.save(settings, &edit, context.screen)
}

/// Returns how often the secret has been due for rotation so far, in seconds.
fn previous_interval(settings: &Settings, overlay: &Overlay, name: &str) -> Option<u64> {
    let old = all_secrets(settings).find(|secret| secret.overlay == overlay && secret.name == name)?;
    secrets::about(old.file).ok()?.rotate_every_s
}

fn rotate(args: &RotateArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let settings = args.folder.lock(context)?;
    let chosen = choose_for_rotation(args, named_secrets(args, &settings)?)?;
    if chosen.is_empty() {
        let report = json!({ "changes": [], "warnings": [], "published": null });
        return Ok(CommandOutput::new("no secret is due\n".to_owned(), &report));
    }

    let source = source_for_writing(&settings, &args.save)?;
    let generates = args.value.generate || !args.value.is_given();
    let mut edit = Edit { files: Vec::new(), lines: Vec::new(), note: None, may_undo: true };
    for (secret, old) in chosen {
        let value = if generates {
            secrets::generate()?.into_bytes()
        } else {
            args.value.read_trimmed(secret.name)?
        };
        let stored = Stored::new(value, about(old.rotate_every_s, generates)?, source.as_ref())?;
        edit.add_secret(&settings, secret.overlay, secret.name, &stored);
    }
    args.save.save(settings, &edit, context.screen)
}

/// Returns the secrets with the names and in the overlay that were given. Fails for a name that none has.
fn named_secrets<'a>(args: &RotateArgs, settings: &'a Settings) -> Result<Vec<Secret<'a>>, Problem> {
    let mut found: Vec<_> = all_secrets(settings).collect();
    if let Some(overlay) = settings.overlay(&args.overlay)? {
        found.retain(|secret| *secret.overlay == overlay);
    }

    let known: Vec<&str> = found.iter().map(|secret| secret.name).collect();
    if let Some(name) = args.names.iter().find(|name| !known.contains(&name.as_str())) {
        let what = format!("cannot rotate {name}");
        let todo = match nearest(name, &known) {
            Some(near) => format!("did you mean {near}?"),
            None => "see `swell secret list`".to_owned(),
        };
        return Err(Problem::not_found(what, "there is no such secret here", todo));
    }

    if !args.names.is_empty() {
        found.retain(|secret| args.names.iter().any(|name| name == secret.name));
    }
    Ok(found)
}

/// Returns the secrets to rotate now, each with the description of its old value.
///
/// A secret that was not generated needs a value from the operator. Lacking that is an error, but with `--due` only a
/// warning as long as other secrets can be rotated.
fn choose_for_rotation<'a>(
    args: &RotateArgs,
    candidates: Vec<Secret<'a>>,
) -> Result<Vec<(Secret<'a>, About)>, Problem> {
    let mut chosen = Vec::new();
    let mut without_value = Vec::new();
    for secret in candidates {
        let old = secrets::about(secret.file).map_err(unreadable)?;
        let is_due = old.due_unix_s().is_some_and(|due| due <= unix_seconds());
        if args.due && !is_due {
            continue;
        }
        if old.is_generated || args.value.is_given() {
            chosen.push((secret, old));
        } else {
            without_value.push(secret.name);
        }
    }

    let what = "nothing was rotated";
    if args.value.file.is_some() && chosen.len() > 1 {
        let why = "one file would become the value of several secrets";
        return Err(Problem::usage(what, why, "name one secret, and its overlay"));
    }
    if !without_value.is_empty() {
        let why =
            format!("{} was not generated here, so its new value must be given", without_value.join(", "));
        if chosen.is_empty() || !args.due {
            return Err(Problem::usage(what, why, "add --file, --from-command or --generate"));
        }
        prompt::print_note(&format!("warning: {why}"));
    }
    Ok(chosen)
}

fn list(settings: &Settings, screen: Screen) -> Result<CommandOutput, Problem> {
    let now = unix_seconds();
    let mut rows = Vec::new();
    let mut reports = Vec::new();
    for Secret { overlay, name, file } in all_secrets(settings) {
        let about = secrets::about(file).map_err(unreadable)?;
        let key = Stored::read(file).ok().map(|stored| stored.key.by);
        let due = match about.due_unix_s() {
            None => "never".to_owned(),
            Some(due) if due <= now => "now".to_owned(),
            Some(due) => when(due, now),
        };
        let set = local_time(about.set_unix_s.saturating_mul(1000));
        rows.push([
            name.to_owned(),
            overlay.to_string(),
            format!("{:.8}", about.id),
            set,
            due,
            format!("{:.8}", key.as_deref().unwrap_or("sealed")),
        ]);
        reports.push(json!({
            "name": name,
            "for": overlay.to_string(),
            "file": file.origin,
            "key": key,
            "due_unix_s": about.due_unix_s(),
            "about": about,
        }));
    }

    rows.sort();
    let text = if rows.is_empty() {
        "no secrets\n".to_owned()
    } else {
        table(screen, ["SECRET", "FOR", "VALUE", "SET", "DUE", "KEY"], &rows)
    };
    Ok(CommandOutput::new(text, &json!({ "secrets": reports })))
}

fn rekey(args: &RekeyArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let settings = args.folder.lock(context)?;
    let old = args.from.needed(&settings.context)?;
    if !args.to.starts_with("command:") && !Path::new(&args.to).exists() {
        secrets_key::make(Path::new(&args.to), context)?;
    }
    let new = secrets_key::open(&args.to, context)?;

    let mut files = Vec::new();
    for Secret { file, .. } in all_secrets(&settings) {
        let stored = encrypt_again(file, old.as_ref(), new.as_ref())?;
        files.push((settings.path.join(&file.origin), stored.to_bytes()));
    }
    // No file is written until all secrets are encrypted.
    for (path, bytes) in &files {
        write_atomic(path, bytes, 0o644)?;
    }

    let text = format!(
        "encrypted {} for {}\nnext: name it with --secrets-key or $SWELL_SECRETS_KEY from now on\n",
        count(files.len() as u64, "secret"),
        args.to
    );
    Ok(CommandOutput::new(text, &json!({ "secrets": files.len(), "key": new.id() })))
}

/// Encrypts a secret for the new key, and checks that this key can decrypt it.
fn encrypt_again(file: &File, old: &dyn KeySource, new: &dyn KeySource) -> Result<Stored, Problem> {
    let stored = Stored::read(file).map_err(unreadable)?;
    let value = match stored.value(&file.origin, old) {
        Ok(value) => value,
        // An earlier run may have been cut off after this secret.
        Err(problem) => stored.value(&file.origin, new).map_err(|_| problem)?,
    };
    let encrypted = Stored::new(value, stored.about, new)?;
    encrypted.value(&file.origin, new)?;
    Ok(encrypted)
}
