//! `swell config`: checks, compares, shows, changes and publishes settings.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use data_encoding::BASE64;
use groundswell_protocol::trust::census::Labels;
use groundswell_release::definition::read_text;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::notes;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::check::Findings;
use groundswell_settings::diff::{FileDiff, diff};
use groundswell_settings::folder::{File, Folder};
use groundswell_settings::overlay::{Machine, Overlay};
use groundswell_settings::render::{Rendered, render};
use groundswell_settings::set;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{count, literal};
use serde_json::{Value, json};

use super::folder::{self, FolderArgs, OverlayArgs, Settings};
use super::publish::{Edit, EditedFile, PublishArgs, SaveArgs, exceptions};
use crate::context::Context;
use crate::options::AudienceArgs;
use crate::release::overlays::{name_machines, refuse_findings};

/// Checks, compares, changes and publishes a settings directory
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

/// Shows what publishing the directory would change
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell config diff                            # against what the agent runs
  swell config diff --from web-settings-4.release --tree web-settings-5.release")]
pub struct DiffArgs {
    /// Another settings directory, or a release, to compare with [default: the version that the agent runs]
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
    #[arg(long, value_name = "MACHINE")]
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
    /// The key, with dots between its parts
    #[arg(id = "setting", value_name = "KEY")]
    key: String,
    /// The new value, parsed as the key's current type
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

/// Builds, signs and publishes the directory in one step
#[derive(Args, Debug)]
#[command(
    after_help = "Records the release in the directory's `.published` file; keep that file in version control. \
        Without --zone, --ring and --class it is for the same machines as last time.

EXAMPLES:
  swell config publish --wait
  swell config publish --tree web-settings --plan plan.toml --key alice.key"
)]
pub struct WholeArgs {
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    audience: AudienceArgs,
    /// Publish for all machines, or with --ring for all of that environment
    #[arg(long, conflicts_with_all = ["zone", "class", "label"])]
    everywhere: bool,
    #[command(flatten)]
    how: PublishArgs,
}

pub fn run(verb: ConfigVerb, context: &Context) -> Result<CommandOutput, Problem> {
    let screen = context.screen;
    match verb {
        ConfigVerb::Check(args) => Ok(check(&args.folder.open(context)?, screen)),
        ConfigVerb::Diff(args) => compare(&args, context),
        ConfigVerb::Show(args) => show(&args, context),
        ConfigVerb::Set(args) => change(&args, context),
        ConfigVerb::Publish(args) => {
            let WholeArgs { folder, audience, everywhere, mut how } = *args;
            how.audience = audience.select();
            how.everywhere = everywhere;
            Ok(how.publish(&folder.lock(context)?, None)?.output(context))
        }
    }
}

fn check(settings: &Settings, screen: Screen) -> CommandOutput {
    let findings = settings.check();
    let mut text = String::new();
    for (label, group) in [
        (screen.bad("mistake"), &findings.mistakes),
        (screen.warn("doubt  "), &findings.doubts),
        (screen.warn("warning"), &findings.warnings),
    ] {
        text.extend(group.iter().map(|finding| format!("{label} {}\n", literal(&finding.to_string()))));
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

/// Formats a value for one line, cut to 200 characters.
fn describe_value(value: Option<&Value>) -> String {
    value.map_or_else(|| "not set".to_owned(), |value| literal(&format!("{:.200}", value.to_string())))
}

fn compare(args: &DiffArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let mut settings = args.folder.open(context)?;
    let mut old = match &args.from {
        Some(path) => Baseline::read(path)?,
        None => Baseline::fetch(&settings)?,
    };
    name_machines(&mut old.folder, settings.fleet.as_ref(), &settings.context.directory);
    insert_definition(&mut old.folder, old.definition);
    insert_definition(&mut settings.folder, read_definition(&settings.path));

    let files = diff(&old.folder, &settings.folder);
    let mut text: String = files.iter().map(|file| render_diff(file, context.screen)).collect();
    let summary = format!("{} changed since {}", count(files.len() as u64, "file"), old.name);
    let _ = writeln!(text, "{}", context.screen.faint(&summary));
    Ok(CommandOutput::new(text, &json!({ "from": old.name, "files": files })))
}

/// The settings that `swell config diff` compares the folder with.
struct Baseline {
    name: String,
    folder: Folder,
    definition: Option<String>,
}

impl Baseline {
    /// Reads another folder, or a release.
    fn read(path: &Path) -> Result<Self, Problem> {
        Ok(Self {
            name: path.display().to_string(),
            folder: folder::read(path)?,
            definition: read_definition(path),
        })
    }

    /// Fetches the version that the agent runs.
    fn fetch(settings: &Settings) -> Result<Self, Problem> {
        let component = settings.component()?;
        let view = settings.context.daemon()?.request(async |client| client.settings(&component).await)?;
        let mut folder = Folder::default();
        for file in view.files {
            let bytes = BASE64.decode(file.base64.as_bytes()).unwrap_or_default();
            // The agent has read the same paths, so none is refused here.
            let _ = folder.insert(File { origin: file.path, bytes, is_executable: file.executable });
        }
        Ok(Self { name: format!("{component} {}", view.version), folder, definition: view.definition })
    }
}

/// Returns the text of the definition in a release or a folder.
fn read_definition(path: &Path) -> Option<String> {
    match ReleaseDirectory::open(path) {
        Ok(release) => release.manifest().definition.clone(),
        Err(_) => read_text(&path.join(DEFINITION_FILE)).ok(),
    }
}

/// Adds the definition to the folder's files, so that it is compared like the others.
fn insert_definition(folder: &mut Folder, definition: Option<String>) {
    let bytes = definition.unwrap_or_default().into_bytes();
    let _ = folder.insert(File { origin: DEFINITION_FILE.to_owned(), bytes, is_executable: false });
}

fn render_diff(diff: &FileDiff, screen: Screen) -> String {
    let mut text = format!("{} {}\n", screen.strong(&literal(&diff.file)), diff.change);
    for change in &diff.keys {
        let before = describe_value(change.before.as_ref());
        let after = describe_value(change.after.as_ref());
        let _ = writeln!(text, "  {}: {before} → {after}", literal(&change.key));
    }
    for line in diff.lines.lines() {
        let _ = writeln!(text, "  {}", literal(line));
    }
    text
}

fn find_machine(settings: &Settings, text: &str) -> Result<Machine, Problem> {
    let node = settings.find_node(text)?;
    let census = settings.fleet.as_ref().and_then(|fleet| fleet.census());
    let enrolment = census.and_then(|census| census.enrolment(census.member(&node)?));
    let enrolment = enrolment.ok_or_else(|| {
        Problem::not_found(
            format!("cannot show the files of {}", node.short()),
            "it is not a member",
            "see `swell fleet show`",
        )
    })?;
    Ok(Machine {
        node: Some(node),
        labels: Labels { zone: enrolment.zone, ring: enrolment.ring, class: enrolment.class },
    })
}

fn show(args: &ShowArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let mut settings = args.folder.open(context)?;
    let machine = match &args.machine {
        Some(text) => find_machine(&settings, text)?,
        None => {
            settings.folder.overlays.retain(|overlay, _| *overlay == Overlay::Base);
            Machine::default()
        }
    };
    let mut files = files_for(&machine, &settings.folder)?;
    if let Some(name) = &args.file {
        keep_only(&mut files, name)?;
    }

    let layers = settings.folder.layers(&machine);
    let mut sections = Vec::new();
    let mut reports = Vec::new();
    for (name, file) in &files {
        let origins: Vec<&str> = layers[name.as_str()].iter().map(|layer| layer.origin.as_str()).collect();
        let content = str::from_utf8(&file.bytes).ok();

        let mut section = String::new();
        if args.file.is_none() {
            section += &file_heading(name, &origins, context.screen);
        }
        section += content.unwrap_or("(not text)");
        if !section.ends_with('\n') {
            section.push('\n');
        }
        sections.push(section);
        reports.push(json!({
            "file": name,
            "from": origins,
            "text": content,
            "value": file.value,
            "secrets": file.secrets,
        }));
    }

    let report = json!({ "node": machine.node, "labels": machine.labels, "files": reports });
    Ok(CommandOutput::new(sections.join("\n"), &report))
}

/// Returns the files as the machine gets them, without the values of secrets.
fn files_for(machine: &Machine, folder: &Folder) -> Result<Rendered, Problem> {
    match render(folder, machine, None) {
        Ok(files) => Ok(files),
        Err(mistakes) => {
            let findings = Findings { mistakes, ..Findings::default() };
            refuse_findings(&findings, "the files cannot be made", false)?;
            Ok(Rendered::new())
        }
    }
}

fn keep_only(files: &mut Rendered, name: &str) -> Result<(), Problem> {
    if !files.contains_key(name) {
        let known: Vec<&str> = files.keys().map(String::as_str).collect();
        let why = format!("that machine gets {}", known.join(", "));
        return Err(Problem::not_found(format!("cannot show {name}"), why, "name one of them"));
    }
    files.retain(|other, _| other == name);
    Ok(())
}

fn file_heading(name: &str, origins: &[&str], screen: Screen) -> String {
    let mut heading = screen.strong(&format!("== {}", literal(name)));
    if origins != [name] {
        heading += &screen.faint(&literal(&format!(" from {}", origins.join(", "))));
    }
    heading + "\n"
}

fn change(args: &SetArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let settings = args.folder.lock(context)?;
    let folder = &settings.folder;
    let key = args.key.trim();
    let overlay = settings.overlay(&args.overlay)?.unwrap_or_default();
    let refused = |why| {
        Problem::bad_input(
            format!("cannot set {key}"),
            why,
            "`swell config show` has the files and their keys",
        )
    };

    let name = file_to_change(args, folder, key).map_err(refused)?;
    let value = set::read_value(folder, &name, key, &args.value, args.new).map_err(refused)?;
    let change = set::set(folder, &overlay, &name, key, &value).map_err(refused)?;

    let line = format!(
        "{}: {key}: {} → {}",
        change.file.origin,
        describe_value(change.before.as_ref()),
        describe_value(Some(&change.after))
    );
    let lines = vec![line + &exceptions(&change.overriding, &settings.context)];
    let note = Some(notes::of_setting(&change.file.origin, key));
    let edit =
        Edit { files: vec![EditedFile { overlay, name, file: change.file }], lines, note, may_undo: true };
    args.save.save(settings, &edit, context.screen)
}

/// Returns the file of `--file`, or else the one that has the key.
fn file_to_change(args: &SetArgs, folder: &Folder, key: &str) -> Result<String, String> {
    let name = match &args.file {
        Some(name) => name.trim_start_matches("./").to_owned(),
        None => set::file_with(folder, key, args.new)?,
    };
    let is_outside = name.starts_with('/') || name.split('/').any(|part| part == "..");
    let is_reserved = name.starts_with("overlays/") || name == DEFINITION_FILE;
    if is_outside || is_reserved {
        let why = "--file is a file's name inside the directory; choose an overlay with --ring and the like";
        return Err(why.to_owned());
    }
    Ok(name)
}
