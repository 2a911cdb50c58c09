//! `swell fleet restore`: brings a fleet back from a surviving machine, a backup, or both.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use groundswell_api::calls::{BATCH_BYTES, BATCH_ITEMS, Call};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::publish::BATCHED_BYTES_MAX;
use groundswell_storage::copies::RESTORING_RING;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::{ProgressDisplay, spinner};
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen};

use super::folder::{BackupFolder, Contents, SavedRelease};
use super::plan::{Lost, Means, Newcomer, Plan};
use crate::context::Context;
use crate::copies::{RecoveryArgs, Survey, newest};
use crate::daemon::Daemon;
use crate::fleet::agent;
use crate::fleet::editor::Editor;
use crate::members::{find, list};

/// Brings the fleet back from a surviving machine or from a backup
#[derive(Args, Debug)]
#[command(
    after_help = "Run `swell join` on the new machines first, and do not admit them. Each takes the place of the \
silent member of its name. If the fleet directory is lost too, a first run makes it again; put your keys into it.

EXAMPLES:
  swell fleet restore --agent ssh://survivor
  swell fleet restore /backup/shop --agent ssh://new-1
  swell fleet restore /backup/shop --pair db-1=db-7 --dry-run"
)]
pub struct RestoreArgs {
    /// A folder from `swell fleet backup` [default: only what the members still have]
    backup: Option<PathBuf>,
    /// Which new machine replaces which lost one, if their names differ
    #[arg(long, alias = "replace", value_name = "OLD=NEW", value_delimiter = ',', value_parser = parse_pair)]
    pair: Vec<(String, String)>,
    /// Go on even if some service would start empty
    #[arg(long)]
    without_state: bool,
    /// Only show what it would do to the fleet
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    recovery: RecoveryArgs,
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(old, new)| (old.to_owned(), new.to_owned())).ok_or("write it like db-1=db-7")
}

pub(crate) fn run(args: &RestoreArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    let directory = &context.directory;
    let backup = args.backup.as_deref().map(BackupFolder::for_reading).transpose()?;
    let was_lost = !directory.bundle_path().exists();
    match &backup {
        Some((folder, contents)) => {
            restore_directory(directory, &folder.bundle(contents)?, &contents.machines)?;
            directory.merge_exported(&contents.exported)?;
        }
        None => restore_directory(
            directory,
            &context.daemon_for_new_directory()?.bundle()?,
            &Admitted::default(),
        )?,
    }
    if was_lost || !context.has_agent()? {
        return Ok(first_step_done(directory)?);
    }
    let mut editor = Editor::of(context)?;
    let folder = backup.as_ref().map(|(folder, _)| folder);
    let plan = make_plan(&editor, folder, &args.pair, screen)?;
    let stateful: Vec<_> =
        plan.kept.iter().filter(|lost| !lost.state.is_empty()).map(|lost| lost.named.clone()).collect();
    if !stateful.is_empty() && !plan.admitted.is_empty() && !args.without_state {
        let new: Vec<_> = plan.admitted.iter().map(|new| new.named.clone()).collect();
        let why =
            format!("nobody takes the state of {}, and {} would start empty", list(&stateful), list(&new));
        return Err(Problem::usage(
            "nothing was restored",
            why,
            "match them with --pair OLD=NEW, or say --without-state",
        )
        .into());
    }
    backup
        .iter()
        .filter(|_| !args.without_state)
        .try_for_each(|(_, contents)| plan.check_complete(contents))?;
    let recovery = args.recovery.key(context);
    plan.check(&recovery)?;
    let mut text = plan.describe();
    if args.dry_run {
        return Ok(CommandOutput::new(text + "nothing was changed\n", &plan.to_json()));
    }
    if !args.yes && !text.is_empty() {
        prompt::print_note(std::mem::take(&mut text).trim_end());
        prompt::confirm("Are these machines really lost, and not only cut off?", "nothing was restored")?;
    }
    editor.may_be_behind = editor.status.node.policy == 0;

    plan.carry_out(
        &mut editor,
        &Means {
            keys: &context.keys(RoleName::Enrol)?,
            recovery: &recovery,
            backup: folder.map(|folder| &folder.copies),
            screen,
        },
    )?;
    let mut notes: Vec<String> = editor
        .status
        .node
        .rollouts
        .iter()
        .filter(|one| one.ending.is_none())
        .map(|one| {
            format!(
                "{} {} keeps its old jury: if it is held, abort it and release it again",
                one.component, one.version
            )
        })
        .collect();
    if let Some((folder, contents)) = &backup {
        notes.extend(upload_releases(&editor, folder, contents, screen)?);
    }
    text.extend(notes.iter().map(|note| format!("note: {note}\n")));
    // The one that was remembered may be among the lost.
    text += &agent::remember(context);
    let mut report = plan.to_json();
    report["notes"] = notes.into();
    Ok(CommandOutput::new(
        text + "done: the machines now install the completed releases; see `swell status`\n",
        &report,
    ))
}

/// Adds to what is there, and never goes back.
pub(super) fn restore_directory(
    directory: &FleetDirectory,
    saved: &FleetBundle,
    machines: &Admitted,
) -> Result<(), Problem> {
    std::fs::create_dir_all(directory.path()).map_err(|error| Problem::writing(directory.path(), &error))?;
    let _lock = directory.lock()?;
    let own = if directory.bundle_path().exists() { directory.read_bundle()? } else { saved.clone() };
    let bundle = own.newer_of(saved).map_err(|why| {
        Problem::refused(
            format!("cannot restore into {}", directory.path().display()),
            why,
            "name another --dir",
        )
    })?;
    let mut admitted = Admitted::read(directory)?;
    admitted.merge(machines);
    admitted.write(directory)?;
    bundle.write(&directory.bundle_path())
}

fn first_step_done(directory: &FleetDirectory) -> Result<CommandOutput, Problem> {
    let bundle = directory.read_bundle()?;
    let text = format!(
        "{} has the documents of fleet {} {}; no machine was changed\nnext: put your keys in {}, run `swell fleet token`, join the new machines, and run this again with --agent\n",
        directory.path().display(),
        bundle.newest_policy().name,
        bundle.fleet().0.short(),
        directory.keys_path().display()
    );
    Ok(CommandOutput::new(text, &serde_json::json!({ "fleet": bundle.fleet(), "directory_only": true })))
}

pub(super) fn make_plan(
    editor: &Editor,
    backup: Option<&BackupFolder>,
    pairs: &[(String, String)],
    screen: Screen,
) -> Result<Plan, CliError> {
    let _spinner = spinner("asking the members", screen);
    let mut lost = find_lost(editor, backup);
    let mut new = Newcomer::all(editor)?;
    let mut plan = Plan::default();
    if !editor.is_member(&editor.status.node.node)
        && new.iter().all(|one| one.named.node != editor.status.node.node)
    {
        return Err(Problem::refused(
            "cannot use this agent",
            "it is no member, and has no good token",
            "have it join with a new one from `swell fleet token`",
        )
        .into());
    }
    for (old, successor) in pairs {
        let old = find(old, lost.iter().map(|one| one.named.clone()), "lost member")?;
        let successor = find(successor, new.iter().map(|one| one.named.clone()), "waiting machine")?;
        plan.replaced.extend(
            lost.extract_if(.., |one| one.named == old).zip(new.extract_if(.., |one| one.named == successor)),
        );
    }
    let mut by_name = BTreeMap::<_, (Vec<Lost>, Vec<Newcomer>)>::new();
    for one in lost {
        by_name.entry(one.named.name.clone()).or_default().0.push(one);
    }
    for one in new {
        by_name.entry(one.named.name.clone()).or_default().1.push(one);
    }
    for (name, (lost, new)) in by_name {
        if name.is_some() && lost.len() == 1 && new.len() == 1 {
            plan.replaced.extend(lost.into_iter().zip(new));
            continue;
        }
        if let Some(one) = new.iter().find(|one| one.is_enrolled()) {
            return Err(Problem::usage(
                "nothing was restored",
                format!("{} still waits for state", one.named),
                "repeat --pair OLD=NEW for it, or retire it",
            )
            .into());
        }
        plan.admitted.extend(new);
        // A machine that is no elector is expected to be off.
        for one in lost {
            if one.state.is_empty() && one.enrolment.elector {
                plan.retired.push(one);
            } else {
                plan.kept.push(one);
            }
        }
    }
    Ok(plan)
}

fn find_lost(editor: &Editor, backup: Option<&BackupFolder>) -> Vec<Lost> {
    let mut members = editor.members();
    members.retain(|member| member.ring != RESTORING_RING);
    let nodes: Vec<_> = members.iter().map(|member| member.node).collect();
    let Survey { copies, silent } = match editor.status.node.policy {
        0 => Survey {
            silent: nodes.into_iter().filter(|node| *node != editor.status.node.node).collect(),
            ..Survey::default()
        },
        _ => Survey::of(&editor.daemon, &nodes),
    };
    let copies = newest(backup.into_iter().flat_map(BackupFolder::state).chain(copies).collect());
    members
        .into_iter()
        .filter(|member| silent.binary_search(&member.node).is_ok())
        .map(|member| Lost::new(member, &copies, editor))
        .collect()
}

/// Returns what the fleet did not take, and what the backup lacks.
pub(super) fn upload_releases(
    editor: &Editor,
    folder: &BackupFolder,
    contents: &Contents,
    screen: Screen,
) -> Result<Vec<String>, CliError> {
    let daemon = &editor.daemon;
    daemon
        .call::<()>(editor.status.node.node, Call::AddHistory { records: contents.history.clone() })
        .map_err(|error| CliError::of_call("cannot restore the history", &error))?;
    let mut releases: Vec<&SavedRelease> = contents.releases.iter().collect();
    // An agent keeps only its newest censuses until a manifest pins them.
    releases.sort_by_key(|release| release.census);
    let mut notes: Vec<String> = contents.gaps.iter().map(|gap| format!("the backup lacks {gap}")).collect();
    for release in releases {
        let name = format!("{} {}", release.component, release.version);
        let facts = folder.facts(release)?;
        upload_files(daemon, folder, &folder.files_of(release)?, &name, screen)?;
        for (index, fact) in facts.iter().enumerate() {
            match daemon.submit_fact(fact) {
                // The second is the manifest. A later policy may have voided it, or a command after it.
                Err(error) if error.code == Code::Refused => notes.extend(
                    (index == 1 && release.tree.is_some())
                        .then(|| format!("the fleet did not take {name}: {}", error.why)),
                ),
                submitted => drop(submitted?),
            }
        }
    }
    Ok(notes)
}

fn upload_files(
    daemon: &Daemon,
    folder: &BackupFolder,
    digests: &[Digest],
    label: &str,
    screen: Screen,
) -> Result<(), CliError> {
    let missing = daemon.request(async |client| client.missing(digests).await)?;
    let progress = ProgressDisplay::new(screen);
    let total = missing.iter().filter_map(|digest| folder.size(digest)).sum();
    let mut batch = Vec::new();
    let mut batch_bytes = 0;
    let mut sent = 0;
    for digest in missing {
        let bytes = folder.read(&digest)?;
        sent += bytes.len() as u64;
        if bytes.len() > BATCHED_BYTES_MAX {
            daemon.request(async |client| {
                client.put_blob(digest, bytes.len() as u64, std::io::Cursor::new(bytes)).await
            })?;
        } else {
            batch_bytes += bytes.len();
            batch.push((digest, bytes));
        }
        if batch_bytes >= BATCH_BYTES || batch.len() >= BATCH_ITEMS {
            daemon.request(async |client| client.put_blobs(std::mem::take(&mut batch)).await)?;
            batch_bytes = 0;
        }
        progress.set_bytes(label, sent, Some(total));
    }
    daemon.request(async |client| client.put_blobs(batch).await)
}
