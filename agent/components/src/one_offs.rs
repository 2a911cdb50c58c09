//! Runs a release's migration and its tasks, beside the component's other jobs.

use std::collections::BTreeMap;
use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use groundswell_api::snapshots::Migration;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_release::schedule::TASK_TIMEOUT;
use groundswell_running::service::runner::{Program, Runner};
use groundswell_running::service::watcher::{Deadline, Watch};
use groundswell_running::service::{Account, OWN_BINARY, image, own_copy};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::before_migration;
use crate::error::WorkError;
use crate::fence::lease_of;
use crate::installation::Installation;
use crate::jobs::{OneOff, OneOffError, Release, ScheduledRun};
use crate::lifecycle::Lifecycle;
use crate::state_gate::prepare_admitted;
use crate::version::Version;

/// How long a reader gets to take the output that is left when the command has ended.
const OUTPUT_WAIT: Duration = Duration::from_secs(10);
/// The history gets one failure of a scheduled task in this time.
const FAILURE_NOTE_INTERVAL: Duration = Duration::from_secs(3_600);

type Answer = oneshot::Sender<Result<(), OneOffError>>;

/// A migration or a task, with all that is needed to run it.
struct Command {
    /// What messages call it, such as "the task reindex". No two with one name run together.
    name: String,
    /// Its key in `[tasks]`, or `None` for a migration.
    task: Option<String>,
    version: Version,
    program: Program,
    timeout: Duration,
    deadline: watch::Receiver<Deadline>,
    output: Option<mpsc::Sender<String>>,
    /// This is cancelled when its release is stopped, since the next release must not wait for it.
    unwanted: CancellationToken,
}

impl Command {
    /// Runs the command to its end, and returns how long it took. `watch` passes the deadline to it, and its output
    /// back.
    async fn run(
        self,
        runner: &dyn Runner,
        watch: Watch,
        stop: CancellationToken,
    ) -> Result<Duration, WorkError> {
        let began = Instant::now();
        let user = self.program.account.as_ref().map_or(rustix::process::geteuid().as_raw(), Account::uid);
        // A `JoinSet` aborts its task when it is dropped.
        let mut serving = JoinSet::new();
        serving.spawn(watch.serve(user, self.deadline, self.output));

        let role = match &self.task {
            Some(task) => format!("task-{task}"),
            None => Hook::Migrate.name().to_owned(),
        };
        let mut running = pin!(runner.run_until(&role, self.program, self.timeout, stop.clone()));
        let outcome = tokio::select! {
            outcome = &mut running => outcome,
            () = self.unwanted.cancelled() => {
                stop.cancel();
                running.await
            }
        };
        let took = began.elapsed();

        let _ = tokio::time::timeout(OUTPUT_WAIT, serving.join_next()).await;
        match outcome {
            Ok(()) => Ok(took),
            Err(failure) => Err(failure.of_command(self.name).into()),
        }
    }
}

/// A command that has ended, and has yet to be reported.
pub(crate) struct Ended {
    name: String,
    task: Option<String>,
    /// A schedule has started it.
    is_routine: bool,
    outcome: Result<Duration, WorkError>,
    answer: Answer,
}

/// The commands that run for one component.
#[derive(Default)]
pub(crate) struct OneOffs {
    names: Vec<String>,
    /// When the history last got a failure of each.
    failures_noted: BTreeMap<String, Instant>,
    running: JoinSet<Ended>,
    stop: CancellationToken,
}

impl OneOffs {
    /// Starts the command in the background, or answers at once why it cannot start.
    pub(crate) async fn start(&mut self, component: &mut Lifecycle, wanted: OneOff, answer: Answer) {
        let is_routine = matches!(wanted, OneOff::Scheduled(ScheduledRun { output: None, .. }));
        let (command, watch) = match self.prepare(component, wanted).await {
            Ok(ready) => ready,
            Err(error) => {
                // Whoever waits for the answer may have gone.
                let _ = answer.send(Err(OneOffError::NotStarted(error.redacted_message())));
                return;
            }
        };

        let name = command.name.clone();
        let task = command.task.clone();
        // It may outlast several releases.
        let hold = component.installed().slots().hold(command.version.tree);
        let runner = component.processes().supervisor().runner(command.version.runner);
        let stop = self.stop.child_token();
        component.installed().outbox().show_activity(format!("{name} runs"));
        self.names.push(name.clone());
        self.running.spawn(async move {
            let outcome = command.run(runner.as_ref(), watch, stop).await;
            drop(hold);
            Ended { name, task, is_routine, outcome, answer }
        });
    }

    async fn prepare(
        &self,
        component: &mut Lifecycle,
        wanted: OneOff,
    ) -> Result<(Command, Watch), WorkError> {
        let mut migration = None;
        let mut command = match wanted {
            OneOff::Migration { release, deadline } => {
                migration = Some(describe_migration(component.installed(), &release)?);
                migration_command(component, &release, deadline).await?
            }
            OneOff::Task { name, output } => {
                unscheduled_command(component.installed(), &name, output).await?
            }
            OneOff::Scheduled(run) => scheduled_command(component.installed(), run).await?,
        };
        if self.names.contains(&command.name) {
            return Err(WorkError::Blocked(format!("{} runs there already", command.name)));
        }
        if let Some(why) = command.program.forbidden.clone() {
            return Err(WorkError::Blocked(why));
        }
        // This fails unless its secrets are there.
        command.version.service_program()?;
        component.check_state(&command.version).await?;
        if let Some(migration) = migration {
            Box::pin(before_migration::save_own(component, &command.version, migration)).await?;
            // The snapshot may have taken long.
            if command.unwanted.is_cancelled() {
                return Err(WorkError::rollout_stopped());
            }
        }
        prepare_admitted(component.installed_mut(), &command.version).await?;

        // The command runs under a watcher, which ends it at its deadline even if the agent is gone.
        let watch = Watch::open().map_err(WorkError::blocked)?;
        let swell = own_copy(Path::new(OWN_BINARY), component.installed().data()).await?;
        command.program = image::on_machine(command.program);
        command.program.command.splice(..0, watch.words(&swell));
        let installed = component.installed();
        if let Some(lease) = lease_of(installed.data(), &installed.config().name, &command.version.definition)
        {
            command.program.command.splice(..0, lease.words(&swell));
        }
        Ok((command, watch))
    }

    /// Waits for a command to end, which is for ever if none runs. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> Ended {
        match self.running.join_next().await {
            Some(Ok(ended)) => ended,
            _ => std::future::pending().await,
        }
    }

    /// Notes a command's end in the history, and answers whoever asked for it.
    pub(crate) async fn report(
        &mut self,
        installed: &mut Installation,
        Ended { name, task, is_routine, outcome, answer }: Ended,
    ) {
        self.names.retain(|running| *running != name);
        match &outcome {
            // A task for each minute would push all else out of the history.
            Ok(_) if is_routine => {}
            Ok(took) => {
                installed.note(ServiceStep::Hook, format!("{name} took {:.1} s", took.as_secs_f64())).await;
            }
            Err(error) => {
                show_last_lines(installed, task, error.last_lines().to_vec());
                let was_just_noted =
                    self.failures_noted.get(&name).is_some_and(|time| time.elapsed() < FAILURE_NOTE_INTERVAL);
                if !is_routine || !was_just_noted {
                    self.failures_noted.insert(name, Instant::now());
                    installed.note(ServiceStep::Failure, error.to_string()).await;
                }
            }
        }
        installed.publish();

        let outcome = match outcome {
            Ok(_) => Ok(()),
            Err(error) => Err(OneOffError::Failed(error.redacted_message())),
        };
        let _ = answer.send(outcome);
    }

    /// Stops all commands, and reports them as failed. They would go on writing to data that a restore replaces.
    pub(crate) async fn stop_for_restore(&mut self, installed: &mut Installation) {
        std::mem::take(&mut self.stop).cancel();
        while let Some(joined) = self.running.join_next().await {
            let Ok(mut ended) = joined else { continue };
            if ended.outcome.is_err() {
                let why = format!("{} was stopped, since its data is being restored", ended.name);
                ended.outcome = Err(WorkError::Failed(why));
            }
            self.report(installed, ended).await;
        }
    }

    /// Stops all commands and answers nobody, so a migration is repeated.
    pub(crate) async fn close(&mut self) {
        self.stop.cancel();
        while self.running.join_next().await.is_some() {}
    }
}

/// Keeps a task's lines apart, so that they are not taken for those of a failed version.
fn show_last_lines(installed: &Installation, task: Option<String>, lines: Vec<String>) {
    installed.outbox().update(|status| {
        if let Some(task) = task {
            status.task_lines.insert(task, lines);
        } else {
            status.last_lines = lines;
        }
    });
}

fn describe_migration(installed: &Installation, release: &Release) -> Result<Migration, WorkError> {
    let manifest = release.manifest.as_deref().ok_or_else(WorkError::rollout_stopped)?;
    Ok(Migration::of(manifest, installed.current()))
}

async fn migration_command(
    component: &mut Lifecycle,
    release: &Release,
    deadline: watch::Receiver<Deadline>,
) -> Result<Command, WorkError> {
    let installed = component.installed_mut();
    installed.permit(release)?;
    installed.record_release(release);
    // That gives it links of its own, which lead to the settings of its bundle.
    installed.count_trial(release.tree);

    let installed = component.installed();
    let version = installed.load(release.tree).await?;
    component.processes().wait_for_needs(installed, &version).await?;
    // Its secrets may have come meanwhile.
    let version = installed.load(release.tree).await?;

    let from = installed.current().map(|tree| installed.record().version_name(tree)).unwrap_or_default();
    let Some(program) = version.hook(Hook::Migrate, &from, &version.name) else {
        return Err(WorkError::Failed("its definition has no `migrate` hook".to_owned()));
    };
    Ok(Command {
        name: format!("`migrate` of {}", version.name),
        task: None,
        program,
        timeout: version.definition.hooks.migrate_timeout,
        version,
        deadline,
        output: None,
        unwanted: release.stopped.clone(),
    })
}

async fn unscheduled_command(
    installed: &Installation,
    name: &str,
    output: mpsc::Sender<String>,
) -> Result<Command, WorkError> {
    let command = task_command(installed, name, Some(output)).await?;
    // Without the lease it could overlap a run on another machine.
    if command.version.definition.schedules.contains_key(name) {
        let why =
            "that machine does not follow the task's schedule; unless it is a device, try again in a moment";
        return Err(WorkError::Blocked(why.to_owned()));
    }
    Ok(command)
}

async fn scheduled_command(installed: &Installation, run: ScheduledRun) -> Result<Command, WorkError> {
    // It may have waited behind a switch. Nothing has started yet, so the run can still be made up.
    if run.deadline.borrow().has_passed() || run.unwanted.is_cancelled() {
        return Err(WorkError::Blocked("its component was busy, or was stopped".to_owned()));
    }
    let mut command = task_command(installed, &run.name, run.output).await?;
    command.program.environment.insert("SWELL_SCHEDULED_AT".to_owned(), run.due.to_string());
    Ok(Command { timeout: run.timeout, deadline: run.deadline, unwanted: run.unwanted, ..command })
}

async fn task_command(
    installed: &Installation,
    name: &str,
    output: Option<mpsc::Sender<String>>,
) -> Result<Command, WorkError> {
    let tree = installed.current().ok_or_else(|| WorkError::Blocked("it has no version there".to_owned()))?;
    let version = installed.load(tree).await?;
    let Some(command) = version.definition.tasks.get(name) else {
        let names: Vec<&str> = version.definition.tasks.keys().map(String::as_str).collect();
        let others = if names.is_empty() {
            "it has no [tasks]".to_owned()
        } else {
            format!("only {}", names.join(", "))
        };
        return Err(WorkError::Blocked(format!("version {} has no task {name:?}; {others}", version.name)));
    };
    Ok(Command {
        name: format!("the task {name}"),
        task: Some(name.to_owned()),
        program: version.program(command),
        timeout: TASK_TIMEOUT,
        version,
        deadline: watch::channel(Deadline::NEVER).1,
        output,
        unwanted: CancellationToken::new(),
    })
}
