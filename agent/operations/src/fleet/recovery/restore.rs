//! `swell fleet restore`: brings a fleet back from a surviving machine, a backup, or both.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Args;
use groundswell_api::calls::request;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_state::backup::BackupFolder;
use groundswell_state::backup::s3::Extent;
use groundswell_state::copies::RESTORING_RING;
use groundswell_state::restore_points::{At, gather};
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt;
use groundswell_terminal::screen::{CommandOutput, Screen};
use groundswell_units::formatting::{literal, shell_word};

use super::orders::MissingOrders;
use super::outcome::{Outcome, releases_run_by};
use super::plan::{Lost, Newcomer, Plan, Resources};
use super::reseal;
use super::serving::Scope;
use super::upload::upload_releases;
use crate::backups::{OpenBackup, Place, at_text, backup_error, parse_at};
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::copies::{RecoveryArgs, Survey};
use crate::datasets::claims_for;
use crate::fleet::agent;
use crate::fleet::departures::expected_state;
use crate::fleet::editor::Editor;
use crate::losses::bound_to;
use crate::members::{find, list};
use crate::risks::Risk;
use crate::secrets_key::SecretsKey;

/// Restores the fleet from a surviving machine or from a backup
#[derive(Args, Debug)]
#[command(
    after_help = "Run `swell join` on the new machines first, and do not admit them. Each replaces the lost member \
with the same name. If the fleet directory is lost too, the first run recreates it; then put your keys into it.
It leaves the data of members that answer as it is; `swell snapshot restore` takes that back to an earlier time.
It waits until every application serves, and exits with 1 if one does not. Running it again continues.

EXAMPLES:
  swell fleet restore --agent ssh://survivor
  swell fleet restore /backup/shop --agent ssh://new-1
  swell fleet restore 's3://backups/shop?region=eu-west-1' --agent ssh://new-1
  swell fleet restore /backup/shop --pair db-1=db-7 --dry-run"
)]
pub struct RestoreArgs {
    /// A directory from `swell fleet backup`, or an s3:// address [default: only what the members still have]
    backup: Option<Place>,
    /// From S3, take the newest backup up to this time, such as "2 hours ago" or 2027-01-31T12:00Z
    #[arg(long, value_name = "TIME", requires = "backup", value_parser = parse_at)]
    at: Option<At>,
    /// The directory for the temporary download of a backup from S3
    #[arg(long, value_name = "DIR", default_value = "/var/tmp")]
    scratch: PathBuf,
    /// Which new machine replaces which lost one, if their names differ
    #[arg(long, value_name = "OLD=NEW", value_delimiter = ',', value_parser = parse_pair)]
    pair: Vec<(String, String)>,
    /// Continue even if some service would start empty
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
    #[command(flatten)]
    secrets_key: SecretsKey,
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(old, new)| (old.to_owned(), new.to_owned())).ok_or("write it like db-1=db-7")
}

pub fn run(args: &RestoreArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let screen = context.screen;
    let context = &context.without_parents();
    let directory = &context.directory;
    let recovery = args.recovery.key(context);
    let is_directory_only = !directory.bundle_path().exists() || !context.has_agent()?;
    let extent = if is_directory_only { Extent::Documents } else { Extent::All };
    let open = |place: &Place| place.open(args.at, extent, &args.scratch, &recovery, screen);
    let backup = args.backup.as_ref().map(open).transpose()?;

    match &backup {
        Some(OpenBackup { folder, contents, .. }) => {
            restore_directory(
                directory,
                &folder.bundle(contents).map_err(backup_error)?,
                &contents.machines,
            )?;
            directory.merge_exported(&contents.exported)?;
        }
        None => restore_directory(
            directory,
            &context.daemon_for_new_directory()?.bundle()?,
            &Admitted::default(),
        )?,
    }
    if is_directory_only {
        return Ok(report_directory_only(directory)?);
    }

    let mut editor = Editor::connect(context)?;
    let folder = backup.as_ref().map(|backup| &backup.folder);
    if let Some((at, place)) = args.at.zip(args.backup.as_ref()) {
        let _spinner = spinner("asking the members", screen);
        check_no_data_stays(&editor, folder, at, place)?;
    }
    let mut plan = make_plan(&editor, folder, &args.pair, args.at, screen)?;
    keep_last_machines(&mut plan, &editor, folder)?;
    if !args.without_state {
        check_state_is_taken(&plan)?;
        if let Some(OpenBackup { contents, .. }) = &backup {
            plan.check_complete(contents)?;
        }
        check_survivors_have_copies(&plan, &editor)?;
    }
    plan.check(&recovery)?;
    plan.check_current(context)?;
    let mut orders = MissingOrders::default();
    if let Some(OpenBackup { folder, contents, .. }) = &backup {
        check_secrets_open(folder, &editor, &args.secrets_key, context)?;
        orders = MissingOrders::find(&contents.orders, Some(&editor.status.node), &editor.bundle, context)?;
    }

    let mut text = plan.describe();
    let wording = context.wording(&editor.status.node);
    text.extend(
        orders.orders.iter().map(|order| format!("repeat  {}\n", literal(&order.describe(&wording)))),
    );
    if args.dry_run {
        return Ok(CommandOutput::new(text + "nothing was changed\n", &plan.to_json()));
    }
    if !args.yes && !text.is_empty() {
        prompt::print_note(text.trim_end());
        text.clear();
        prompt::confirm("Are these machines really lost, and not only cut off?", "nothing was restored")?;
    }

    editor.may_be_behind = !editor.agent_has_documents();
    let resources = Resources {
        keys: &context.keys(RoleName::Enrol)?,
        recovery: &recovery,
        backup: folder.map(|folder| &folder.copies),
        screen,
    };
    plan.carry_out(&mut editor, &resources)?;

    let mut notes = notes_on_running_rollouts(&editor.status.node);
    // Orders and keys come first, so that no release starts with a killed flag on, or fails for want of its secrets.
    orders.submit(&editor)?;
    let mut losses = reseal::hand_over(&editor, &plan, folder, &args.secrets_key, context);
    if let Some(OpenBackup { folder, contents, .. }) = &backup {
        losses.extend(upload_releases(&editor, folder, contents, screen)?);
    }
    plan.move_replicas(&editor, &folder.map(BackupFolder::state).unwrap_or_default(), context)?;
    if matches!(args.backup, Some(Place::Bucket(_))) {
        notes.push("backups go on only if one machine has [backup] in its agent.toml".to_owned());
    }
    // The agent that was remembered may be among the lost.
    text += &agent::remember(context);

    let mut scope = scope_of(&plan, &editor.status.node);
    if let Some(OpenBackup { contents, .. }) = &backup {
        scope.saved.extend(contents.releases.iter().filter(|release| release.is_completed()).cloned());
    }
    // The new machines have data by now, so `--at` would be refused.
    let again = if args.at.is_some() {
        "run `swell fleet restore` without a backup"
    } else {
        "run this command again"
    };
    Outcome { text, report: plan.to_json(), notes, losses, scope, again }.observe(editor, context)
}

/// A restore answers for the whole fleet, also when an earlier run has replaced the machines.
fn scope_of(plan: &Plan, before: &Status) -> Scope {
    let mut scope =
        Scope { lost: plan.kept.iter().map(|lost| lost.named.node).collect(), ..Scope::default() };
    for (lost, new) in &plan.replaced {
        let components = releases_run_by(lost.named.node, before).into_values();
        scope.inherited.extend(components.map(|component| (new.named.node, component)));
    }
    scope
}

/// Keeps the lost machines without which a release would have none. The fleet then goes on reporting that, and
/// `swell fleet replace` can pass their labels on.
fn keep_last_machines(
    plan: &mut Plan,
    editor: &Editor,
    backup: Option<&BackupFolder>,
) -> Result<(), Problem> {
    let done = editor.status.node.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done));
    let mut audiences: Vec<Select> = done.map(|rollout| rollout.select.clone()).collect();
    if let Some(folder) = backup
        && let Some(contents) = folder.contents().map_err(backup_error)?
    {
        for saved in contents.releases.iter().filter(|saved| saved.is_completed()) {
            let mut facts = folder.facts(saved).map_err(backup_error)?.into_iter();
            let release = facts.find_map(|fact| PastRelease::of(fact, &editor.bundle));
            audiences.extend(release.map(|release| release.manifest.select.clone()));
        }
    }

    // A replaced machine stands for its successor, which gets its labels.
    let mut staying = editor.members();
    staying.retain(|member| plan.retired.iter().chain(&plan.kept).all(|lost| lost.named.node != member.node));
    let applicants = editor.applicants()?.into_iter().map(|applicant| applicant.request.machine.enrolment());
    staying
        .extend(applicants.filter(|machine| plan.admitted.iter().any(|new| new.named.node == machine.node)));
    audiences.retain(|audience| !staying.iter().any(|member| audience.selects(member)));

    let is_last = |lost: &mut Lost| audiences.iter().any(|audience| audience.selects(&lost.enrolment));
    plan.kept.extend(plan.retired.extract_if(.., is_last));
    Ok(())
}

/// Refuses to begin if no member is left that could hand over the secrets, and the operator's key cannot either.
fn check_secrets_open(
    backup: &BackupFolder,
    editor: &Editor,
    secrets_key: &SecretsKey,
    context: &Context,
) -> Result<(), Problem> {
    if editor.agent_has_documents() || context.accepts(Risk::LostData) {
        return Ok(());
    }
    let locked = reseal::check(backup, &editor.bundle, secrets_key, context).map_err(backup_error)?;
    let Some(why) = locked.first() else { return Ok(()) };
    let todo = format!(
        "put secrets.key into {}, or restore without those secrets with {}",
        context.directory.keys_path().display(),
        Risk::LostData
    );
    Err(Problem::refused("nothing was restored", why, todo).into())
}

/// Fails if the members that are left know of state on a replaced machine, and no copy of it was found.
fn check_survivors_have_copies(plan: &Plan, editor: &Editor) -> Result<(), Problem> {
    if !editor.agent_has_documents() {
        return Ok(());
    }
    let status = &editor.status.node;
    let fleet = model::read(Agent { daemon: &editor.daemon, node: status })?;
    for (lost, _) in &plan.replaced {
        let expected = expected_state(&lost.enrolment, &fleet, status);
        if let Some(component) = expected.iter().find(|component| !lost.has_copy_of(component)) {
            let why = format!("there is no copy of {component} on {}, so that would start empty", lost.named);
            let todo = "start the other members, name a backup, or say --without-state";
            return Err(Problem::usage("nothing was restored", why, todo).into());
        }
    }
    Ok(())
}

/// Refuses to go back to a time while members that answer have state, since that would stay as it is.
fn check_no_data_stays(
    editor: &Editor,
    backup: Option<&BackupFolder>,
    at: At,
    place: &Place,
) -> Result<(), Problem> {
    if !editor.agent_has_documents() {
        return Ok(());
    }
    let members = editor.members().into_iter().filter(|member| member.ring != RESTORING_RING);
    let members: Vec<_> = members.map(|member| member.node).collect();
    let saved = backup.map(BackupFolder::state).unwrap_or_default();
    let mut living = Vec::new();
    let mut components = BTreeSet::new();
    for (node, views) in editor.daemon.ask_each(&members, &request::State) {
        let Ok(views) = views else { continue };
        let mut own: BTreeSet<_> = views.into_iter().map(|view| view.component).collect();
        // An agent that is starting lists nothing yet.
        let heads = saved.iter().map(|found| &found.copy.head).filter(|head| head.owner == node);
        own.extend(heads.map(|head| head.component.clone()));
        if !own.is_empty() {
            living.push(editor.named(node));
            components.extend(own);
        }
    }
    if living.is_empty() {
        return Ok(());
    }

    let components: Vec<&str> = components.iter().map(ComponentName::as_str).collect();
    let why = format!(
        "this command only replaces lost machines, so the data of {} on {} would not go back to that time",
        components.join(", "),
        list(&living)
    );
    let todo = format!(
        "run `swell snapshot restore {} --at {} --backup {}`; to replace lost machines, leave out --at",
        if let [only] = components[..] { only } else { "NAME" },
        at_text(at),
        shell_word(&place.to_string())
    );
    Err(Problem::refused("nothing was restored", why, todo))
}

/// Fails if new machines would start empty while nobody takes the state of lost ones.
fn check_state_is_taken(plan: &Plan) -> Result<(), Problem> {
    let stateful: Vec<_> =
        plan.kept.iter().filter(|lost| !lost.state.is_empty()).map(|lost| lost.named.clone()).collect();
    if stateful.is_empty() || plan.admitted.is_empty() {
        return Ok(());
    }
    let new: Vec<_> = plan.admitted.iter().map(|new| new.named.clone()).collect();
    let why = format!("nobody takes the state of {}, and {} would start empty", list(&stateful), list(&new));
    Err(Problem::usage("nothing was restored", why, "match them with --pair OLD=NEW, or say --without-state"))
}

fn notes_on_running_rollouts(status: &Status) -> Vec<String> {
    let mut notes = Vec::new();
    for rollout in status.rollouts.iter().filter(|rollout| rollout.ending.is_none()) {
        notes.push(format!(
            "{} {} keeps its old jury: if it is held, abort it and release it again",
            rollout.component, rollout.version
        ));
    }
    notes
}

/// Writes saved documents and names into a fleet directory. It adds to what is there, and never goes back.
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

/// Reports a run that has restored only the fleet directory, and says how to go on.
fn report_directory_only(directory: &FleetDirectory) -> Result<CommandOutput, Problem> {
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

/// Matches the silent members with the machines that wait: first as `pairs` say, and then by name. With `at`,
/// state comes only from the backup.
pub(super) fn make_plan(
    editor: &Editor,
    backup: Option<&BackupFolder>,
    pairs: &[(String, String)],
    at: Option<At>,
    screen: Screen,
) -> Result<Plan, Problem> {
    let _spinner = spinner("asking the members", screen);
    let mut lost = find_lost(editor, backup, at);
    let mut new = Newcomer::all(editor)?;
    let agent_waits = new.iter().any(|machine| machine.named.node == editor.agent());
    if !editor.is_agent_a_member() && !agent_waits {
        return Err(Problem::refused(
            "cannot use this agent",
            "it is not a member, and has no valid token",
            "have it join with a new one from `swell fleet token`",
        )
        .into());
    }

    let mut plan = Plan::default();
    for (old, successor) in pairs {
        if is_paired_already(old, successor, editor) {
            continue;
        }
        let old = find(old, lost.iter().map(|machine| machine.named.clone()), "lost member")?;
        let successor = find(successor, new.iter().map(|machine| machine.named.clone()), "waiting machine")?;
        let old = lost.extract_if(.., |machine| machine.named == old);
        let successor = new.extract_if(.., |machine| machine.named == successor);
        plan.replaced.extend(old.zip(successor));
    }
    match_by_name(&mut plan, lost, new)?;

    // Without a copy, the only data may be on a machine that comes back.
    let contents = backup.map(BackupFolder::contents).transpose().map_err(backup_error)?.flatten();
    let uncopied = contents.map(|contents| contents.uncopied).unwrap_or_default();
    let has_data = |lost: &mut Lost| {
        let node = lost.named.node;
        uncopied.iter().any(|(owner, _)| *owner == node) || !bound_to(&editor.status.node, &node).is_empty()
    };
    plan.kept.extend(plan.retired.extract_if(.., has_data));
    Ok(plan)
}

/// Whether an earlier run has carried this pair out: `new` is a settled member, and `old` is no other member.
fn is_paired_already(old: &str, new: &str, editor: &Editor) -> bool {
    let mut members = editor.members();
    members.retain(|member| member.ring != RESTORING_RING);
    let named = || members.iter().map(|member| editor.named(member.node));
    let Ok(successor) = find(new, named(), "member") else { return false };
    // A lost machine may have the name of one that still waits.
    let is_awaited = Newcomer::all(editor).is_ok_and(|waiting| {
        waiting.into_iter().any(|machine| find(new, [machine.named], "waiting machine").is_ok())
    });
    !is_awaited && named().all(|member| member == successor || find(old, [member], "member").is_err())
}

/// The lost and the new machines that have one name.
#[derive(Default)]
struct Namesakes {
    lost: Vec<Lost>,
    new: Vec<Newcomer>,
}

/// Lets a new machine replace the lost one of its name, if that is unambiguous. The others are admitted, retired or kept.
fn match_by_name(plan: &mut Plan, lost: Vec<Lost>, new: Vec<Newcomer>) -> Result<(), Problem> {
    let mut by_name = BTreeMap::<_, Namesakes>::new();
    for machine in lost {
        by_name.entry(machine.named.name.clone()).or_default().lost.push(machine);
    }
    for machine in new {
        by_name.entry(machine.named.name.clone()).or_default().new.push(machine);
    }

    for (name, Namesakes { lost, new }) in by_name {
        if name.is_some() && lost.len() == 1 && new.len() == 1 {
            plan.replaced.extend(lost.into_iter().zip(new));
            continue;
        }
        if let Some(machine) = new.iter().find(|machine| machine.is_enrolled()) {
            return Err(Problem::usage(
                "nothing was restored",
                format!("{} still waits for state", machine.named),
                "repeat --pair OLD=NEW for it, or retire it",
            ));
        }
        plan.admitted.extend(new);
        // A machine that is no elector is expected to be off.
        for machine in lost {
            if machine.state.is_empty() && machine.enrolment.elector {
                plan.retired.push(machine);
            } else {
                plan.kept.push(machine);
            }
        }
    }
    Ok(())
}

/// Returns the members that do not answer, with their state. If the agent has no documents yet, all others count as lost.
fn find_lost(editor: &Editor, backup: Option<&BackupFolder>, at: Option<At>) -> Vec<Lost> {
    let mut members = editor.members();
    members.retain(|member| member.ring != RESTORING_RING);
    let nodes: Vec<_> = members.iter().map(|member| member.node).collect();
    let Survey { copies, silent } = if editor.agent_has_documents() {
        Survey::of(&editor.daemon, &nodes)
    } else {
        let silent = nodes.into_iter().filter(|node| *node != editor.agent()).collect();
        Survey { silent, ..Survey::default() }
    };

    let mut known_copies = backup.map(BackupFolder::state).unwrap_or_default();
    if at.is_none() {
        known_copies.extend(copies);
    }
    let copies = gather(known_copies);
    let mut claims = backup.map(BackupFolder::claims).unwrap_or_default();
    if at.is_none() && editor.agent_has_documents() {
        claims = claims_for(&copies, claims, &silent, &editor.daemon);
    }
    members
        .into_iter()
        .filter(|member| silent.binary_search(&member.node).is_ok())
        .map(|member| Lost::new(member, &copies, &claims, editor))
        .collect()
}
