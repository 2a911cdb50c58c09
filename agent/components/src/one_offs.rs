//! Runs a release's migration and an operator's tasks, beside the component's other jobs.

use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::Hook;
use groundswell_running::service::runner::Program;
use groundswell_running::service::watcher::{Deadline, Watch};
use groundswell_running::service::{Account, OWN_BINARY, image, own_copy};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::error::WorkError;
use crate::installation::Installation;
use crate::jobs::{OneOff, OneOffError, Release};
use crate::lifecycle::Lifecycle;
use crate::version::Version;

const TASK_TIMEOUT: Duration = Duration::from_secs(86_400);
/// For a reader to take the output that is left when the command has ended.
const OUTPUT_WAIT: Duration = Duration::from_secs(10);

type Answer = oneshot::Sender<Result<(), OneOffError>>;

struct Prepared {
    /// Such as "the task reindex". No two with one name run together.
    name: String,
    /// Its name for the runner.
    role: &'static str,
    version: Version,
    program: Program,
    limit: Duration,
    deadline: watch::Receiver<Deadline>,
    output: Option<mpsc::Sender<String>>,
    /// Its release was stopped, and the next one must not wait for it.
    unwanted: CancellationToken,
}

pub(crate) struct Ended {
    name: String,
    outcome: Result<Duration, WorkError>,
    answer: Answer,
}

#[derive(Default)]
pub(crate) struct OneOffs {
    names: Vec<String>,
    running: JoinSet<Ended>,
    stop: CancellationToken,
}

impl OneOffs {
    /// Whoever waits for the answer may have gone.
    pub(crate) async fn start(&mut self, component: &mut Lifecycle, wanted: OneOff, answer: Answer) {
        let (prepared, watch) = match self.prepare(component, wanted).await {
            Ok(both) => both,
            Err(error) => return drop(answer.send(Err(OneOffError::NotStarted(words(&error))))),
        };
        let Prepared { name, role, version, program, limit, deadline, output, unwanted } = prepared;
        let runner = component.processes().supervisor().runner(version.runner);
        let stop = self.stop.child_token();
        let user = program.account.as_ref().map_or(rustix::process::geteuid().as_raw(), Account::uid);
        component.installed().outbox().show_activity(format!("{name} runs"));
        self.names.push(name.clone());
        self.running.spawn(async move {
            let began = Instant::now();
            let mut serving = JoinSet::new();
            serving.spawn(watch.serve(user, deadline, output));
            let mut running = pin!(runner.run_until(role, program, limit, stop.clone()));
            let ran = tokio::select! {
                ran = &mut running => ran,
                () = unwanted.cancelled() => {
                    stop.cancel();
                    running.await
                }
            };
            let outcome =
                ran.map(|()| began.elapsed()).map_err(|failure| failure.of_command(name.clone()).into());
            let _ = tokio::time::timeout(OUTPUT_WAIT, serving.join_next()).await;
            Ended { name, outcome, answer }
        });
    }

    async fn prepare(
        &self,
        component: &mut Lifecycle,
        wanted: OneOff,
    ) -> Result<(Prepared, Watch), WorkError> {
        let mut prepared = match wanted {
            OneOff::Migration { release, deadline } => migration(component, &release, deadline).await?,
            OneOff::Task { name, output } => task(component.installed(), &name, output).await?,
        };
        if self.names.contains(&prepared.name) {
            return Err(WorkError::Blocked(format!("{} runs there already", prepared.name)));
        }
        if let Some(why) = prepared.program.forbidden.clone() {
            return Err(WorkError::Blocked(why));
        }
        // Its secrets must be there.
        prepared.version.service_program()?;
        prepared.version.prepare_folders().await?;
        let watch = Watch::open().map_err(|error| WorkError::Blocked(error.to_string()))?;
        let swell = own_copy(Path::new(OWN_BINARY), component.installed().data()).await?;
        prepared.program = image::on_machine(prepared.program);
        prepared.program.command.splice(..0, watch.words(&swell));
        Ok((prepared, watch))
    }

    /// Never returns while none runs. Cancel-safe.
    pub(crate) async fn ended(&mut self) -> Ended {
        match self.running.join_next().await {
            Some(Ok(ended)) => ended,
            _ => std::future::pending().await,
        }
    }

    pub(crate) async fn report(
        &mut self,
        installed: &mut Installation,
        Ended { name, outcome, answer }: Ended,
    ) {
        self.names.retain(|running| *running != name);
        match &outcome {
            Ok(took) => {
                installed.note(ServiceStep::Hook, format!("{name} took {:.1} s", took.as_secs_f64())).await;
            }
            Err(error) => {
                installed.outbox().show(|status| &mut status.last_lines, error.last_lines().to_vec());
                installed.note(ServiceStep::Failure, error.to_string()).await;
            }
        }
        installed.publish();
        let _ = answer.send(outcome.map(drop).map_err(|error| OneOffError::Failed(words(&error))));
    }

    /// Answers nobody, so a migration is repeated.
    pub(crate) async fn close(&mut self) {
        self.stop.cancel();
        while self.running.join_next().await.is_some() {}
    }
}

fn words(error: &WorkError) -> String {
    error.to_driver_error().words().to_owned()
}

async fn migration(
    component: &mut Lifecycle,
    release: &Release,
    deadline: watch::Receiver<Deadline>,
) -> Result<Prepared, WorkError> {
    let installed = component.installed_mut();
    installed.permit(release).map_err(WorkError::Blocked)?;
    installed.learn(release);
    // That gives it links of its own, which lead to the settings of its bundle.
    installed.count_trial(release.tree);
    let installed = component.installed();
    component.processes().wait_for_needs(installed, &installed.load(release.tree).await?).await?;
    let version = installed.load(release.tree).await?;
    let from = installed.current().map(|tree| installed.record().version_name(tree)).unwrap_or_default();
    let program = version.hook(Hook::Migrate, &from, &version.name);
    Ok(Prepared {
        name: format!("`migrate` of {}", version.name),
        role: Hook::Migrate.name(),
        program: program
            .ok_or_else(|| WorkError::Failed("its definition has no `migrate` hook".to_owned()))?,
        limit: version.definition.hooks.migrate_timeout,
        version,
        deadline,
        output: None,
        unwanted: release.stopped.clone(),
    })
}

async fn task(
    installed: &Installation,
    name: &str,
    output: mpsc::Sender<String>,
) -> Result<Prepared, WorkError> {
    let tree = installed.current().ok_or_else(|| WorkError::Blocked("it has no version there".to_owned()))?;
    let version = installed.load(tree).await?;
    let Some(command) = version.definition.tasks.get(name) else {
        let all: Vec<&str> = version.definition.tasks.keys().map(String::as_str).collect();
        let others =
            if all.is_empty() { "it has no [tasks]".to_owned() } else { format!("only {}", all.join(", ")) };
        return Err(WorkError::Blocked(format!("version {} has no task {name:?}; {others}", version.name)));
    };
    Ok(Prepared {
        name: format!("the task {name}"),
        role: "task",
        program: version.program(command),
        limit: TASK_TIMEOUT,
        version,
        deadline: watch::channel(Deadline::NEVER).1,
        output: Some(output),
        unwanted: CancellationToken::new(),
    })
}
