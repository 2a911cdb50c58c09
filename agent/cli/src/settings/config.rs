//! `swell config`: checks, compares, shows, changes and publishes settings.

use std::fmt::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use data_encoding::BASE64;
use groundswell_protocol::trust::census::Labels;
use groundswell_release::definition::read_text;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::check::Findings;
use groundswell_settings::diff::{FileDiff, diff};
use groundswell_settings::folder::{File, Folder};
use groundswell_settings::overlay::{Machine, Overlay};
use groundswell_settings::render::render;
use groundswell_settings::set;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, Screen, literal};
use groundswell_units::formatting::count;
use serde_json::{Value, json};

use super::folder::{self, FolderArgs, OverlayArgs, Settings};
use super::publish::{Edit, PublishArgs, SaveArgs, exceptions};
use crate::context::Context;
use crate::options::AudienceArgs;
use crate::release::overlays::{name_machines, refuse_findings};

/// Checks, compares, changes and publishes a folder of settings
#[derive(Subcommand, Debug)]
pub enum ConfigVerb {
    Check(CheckArgs),
    Diff(DiffArgs),
    Show(ShowArgs),
    Set(Box<SetArgs>),
    Publish(Box<WholeArgs>),
}

/// Checks formats, schemas, placeholders and flags, for every machine of the fleet
#[derive(Args, Debug)]
#[command(after_help = "Needs neither a key nor an agent.

EXAMPLES:
  swell config check
  swell config check --tree web-settings --json")]
pub struct CheckArgs {
    #[command(flatten)]
    folder: FolderArgs,
}

/// Shows what publishing the folder would change
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell config diff                            # against what the agent runs
  swell config diff --from web-settings-4.release --tree web-settings-5.release")]
pub struct DiffArgs {
    /// Another folder or a release to compare with [default: the version that the agent runs]
    #[arg(long, value_name = "DIR")]
    from: Option<PathBuf>,
    #[command(flatten)]
    folder: FolderArgs,
}

/// Shows the files that a machine gets, without the values of secrets
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell config show --machine web-1
  swell config show --machine 8be74f24 nginx.conf")]
pub struct ShowArgs {
    /// Only this file, without a heading
    file: Option<String>,
    /// The machine: its name, or the beginning of its id [default: one to which no overlay applies]
    #[arg(long, alias = "for", value_name = "MACHINE")]
    machine: Option<String>,
    #[command(flatten)]
    folder: FolderArgs,
}

/// Changes one value, and keeps the file's comments and order
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell config set db.pool 20
  swell config set log.level debug --ring staging --publish
  swell config set hosts '[\"a\", \"b\"]' --file app.yaml --new")]
pub struct SetArgs {
    /// With dots between its parts
    #[arg(id = "setting", value_name = "KEY")]
    key: String,
    /// It is read as the type that the key has
    #[arg(allow_hyphen_values = true)]
    value: String,
    /// The file [default: the one that has the key]
    #[arg(long, value_name = "NAME")]
    file: Option<String>,
    /// Add the key, or change its type: the value is read as JSON, or else as text
    #[arg(long)]
    new: bool,
    #[command(flatten)]
    overlay: OverlayArgs,
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    save: SaveArgs,
}

/// Builds, signs and publishes the folder in one step
#[derive(Args, Debug)]
#[command(
    after_help = "Notes the release in the folder's file `.published`: keep that in version control. Without --zone, --ring and --class it is for the same machines as last time.

EXAMPLES:
  swell config publish --wait
  swell config publish --tree web-settings --plan plan.toml --key alice.key"
)]
pub struct WholeArgs {
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    audience: AudienceArgs,
    #[command(flatten)]
    how: PublishArgs,
}

pub(crate) fn run(verb: ConfigVerb, context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    match verb {
        ConfigVerb::Check(args) => Ok(check(&args.folder.open(context)?, screen)),
        ConfigVerb::Diff(args) => compare(&args, context),
        ConfigVerb::Show(args) => show(&args, context),
        ConfigVerb::Set(args) => change(&args, context),
        ConfigVerb::Publish(args) => {
            let WholeArgs { folder, audience, mut how } = *args;
            how.audience = audience.select();
            Ok(how.publish(&folder.lock(context)?, None)?.output(context))
        }
    }
}

fn check(settings: &Settings, screen: Screen) -> CommandOutput {
    let findings = settings.check();
    let mut text = String::new();
    for (word, all) in [
        (screen.bad("mistake"), &findings.mistakes),
        (screen.warn("doubt  "), &findings.doubts),
        (screen.warn("warning"), &findings.warnings),
    ] {
        text.extend(all.iter().map(|one| format!("{word} {}\n", literal(&one.to_string()))));
    }
    let is_good = findings.mistakes.is_empty() && findings.doubts.is_empty();
    if is_good {
        let files = count(settings.folder.files().count() as u64, "file");
        let variants = count(findings.variants as u64, "combination");
        let whose = if settings.fleet.is_some() {
            "that the fleet has"
        } else {
            "each alone, since no fleet directory was found"
        };
        let _ = writeln!(text, "{} {files}, in {variants} of overlays {whose}", screen.good("valid:"));
    }
    CommandOutput::new(text, &findings).with_success(is_good)
}

fn shown(value: Option<&Value>) -> String {
    value.map_or_else(|| "not set".to_owned(), |value| literal(&format!("{:.200}", value.to_string())))
}

fn compare(args: &DiffArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let mut settings = args.folder.open(context)?;
    let definition_in =
        |path: &std::path::Path| match groundswell_release::directory::ReleaseDirectory::open(path) {
            Ok(release) => release.manifest().definition.clone(),
            Err(_) => read_text(&path.join(DEFINITION_FILE)).ok(),
        };
    let (name, mut old, definition) = match &args.from {
        Some(path) => (path.display().to_string(), folder::read(path)?, definition_in(path)),
        None => {
            let component = settings.component()?;
            let mut old = Folder::default();
            let view =
                settings.context.daemon()?.request(async |client| client.settings(&component).await)?;
            for file in view.files {
                let bytes = BASE64.decode(file.base64.as_bytes()).unwrap_or_default();
                // The agent has read the same paths.
                let _ = old.insert(File { origin: file.path, bytes, is_executable: file.executable });
            }
            (format!("{component} {}", view.version), old, view.definition)
        }
    };
    name_machines(&mut old, settings.fleet.as_ref(), &settings.context.directory);
    for (folder, text) in [(&mut old, definition), (&mut settings.folder, definition_in(&settings.path))] {
        let _ = folder.insert(File {
            origin: DEFINITION_FILE.to_owned(),
            bytes: text.unwrap_or_default().into_bytes(),
            is_executable: false,
        });
    }
    let files = diff(&old, &settings.folder);
    let mut text = String::new();
    for FileDiff { file, change, keys, lines } in &files {
        let _ = writeln!(text, "{} {change}", context.screen.strong(&literal(file)));
        for one in keys {
            let _ = writeln!(
                text,
                "  {}: {} → {}",
                literal(&one.key),
                shown(one.before.as_ref()),
                shown(one.after.as_ref())
            );
        }
        text.extend(lines.lines().map(|line| format!("  {}\n", literal(line))));
    }
    let _ = writeln!(
        text,
        "{}",
        context.screen.faint(&format!("{} changed since {name}", count(files.len() as u64, "file")))
    );
    Ok(CommandOutput::new(text, &json!({ "from": name, "files": files })))
}

fn machine(settings: &Settings, text: &str) -> Result<Machine, CliError> {
    let node = settings.find_node(text)?;
    let census = settings.fleet.as_ref().and_then(|fleet| fleet.census());
    let own = census.and_then(|census| census.enrolment(census.member(&node)?));
    let own = own.ok_or_else(|| {
        CliError::new(
            Code::NotFound,
            format!("cannot show the files of {}", node.short()),
            "it is no member",
            "see `swell fleet show`",
        )
    })?;
    Ok(Machine { node: Some(node), labels: Labels { zone: own.zone, ring: own.ring, class: own.class } })
}

fn show(args: &ShowArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let mut settings = args.folder.open(context)?;
    let machine = args.machine.as_deref().map(|text| machine(&settings, text)).transpose()?;
    settings.folder.overlays.retain(|overlay, _| machine.is_some() || *overlay == Overlay::Base);
    let machine = machine.unwrap_or_default();
    let mut files = match render(&settings.folder, &machine, None) {
        Ok(files) => files,
        Err(mistakes) => {
            refuse_findings(
                &Findings { mistakes, ..Findings::default() },
                "the files cannot be made",
                false,
            )?;
            Default::default()
        }
    };
    if let Some(name) = &args.file {
        let known = files.keys().cloned().collect::<Vec<_>>().join(", ");
        files.retain(|other, _| other == name);
        if files.is_empty() {
            return Err(CliError::new(
                Code::NotFound,
                format!("cannot show {name}"),
                format!("that machine gets {known}"),
                "name one of them",
            ));
        }
    }
    let layers = settings.folder.layers(&machine);
    let mut text = String::new();
    let mut reports = Vec::new();
    for (name, file) in &files {
        let from: Vec<&str> = layers[name.as_str()].iter().map(|one| one.origin.as_str()).collect();
        let content = str::from_utf8(&file.bytes).ok();
        if args.file.is_none() {
            let gap = if text.is_empty() { "" } else { "\n" };
            let origins = if from == [name] {
                String::new()
            } else {
                context.screen.faint(&literal(&format!(" from {}", from.join(", "))))
            };
            let _ =
                writeln!(text, "{gap}{}{origins}", context.screen.strong(&format!("== {}", literal(name))));
        }
        text += content.unwrap_or("(not text)");
        text.extend((!text.ends_with('\n')).then_some('\n'));
        reports.push(json!({ "file": name, "from": from, "text": content, "value": file.value, "secrets": file.secrets }));
    }
    Ok(CommandOutput::new(text, &json!({ "node": machine.node, "labels": machine.labels, "files": reports })))
}

fn change(args: &SetArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let settings = args.folder.lock(context)?;
    let folder = &settings.folder;
    let key = args.key.trim();
    let overlay = settings.overlay(&args.overlay)?.unwrap_or_default();
    let refused = |why| {
        CliError::new(
            Code::BadInput,
            format!("cannot set {key}"),
            why,
            "`swell config show` has the files and their keys",
        )
    };
    let name = args.file.as_deref().map(|name| name.trim_start_matches("./").to_owned());
    let name = name.map_or_else(|| set::file_with(folder, key, args.new), Ok).map_err(refused)?;
    if name.starts_with('/')
        || name.starts_with("overlays/")
        || name == DEFINITION_FILE
        || name.split('/').any(|part| part == "..")
    {
        return Err(refused(
            "--file is a file's name inside the folder; choose an overlay with --ring and the like"
                .to_owned(),
        ));
    }
    let value = set::read_value(folder, &name, key, &args.value, args.new).map_err(refused)?;
    let change = set::set(folder, &overlay, &name, key, &value).map_err(refused)?;
    let line = format!(
        "{}: {key}: {} → {}",
        change.file.origin,
        shown(change.before.as_ref()),
        shown(Some(&change.after))
    );
    let lines = vec![line + &exceptions(&change.overriding, &settings.context)];
    let edit = Edit { files: vec![(overlay, name, change.file)], lines, may_undo: true };
    args.save.save(settings, &edit, context.screen)
}
