//! Scores a model's new and old version before any client reaches the new one, by a file of test cases or by a command.

use std::net::SocketAddr;
use std::time::Duration;

use groundswell_measuring::read_number;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::measure::{Unit, Value, words};
use groundswell_proxy::model::validating::{Patience, Score, Server, score};
use groundswell_release::definition::validation::{Case, read_cases};
use groundswell_release::definition::{Model, Port, Validation, ValidationBy};
use groundswell_running::health::{ProbeTarget, note, read_output};
use groundswell_running::service::runner::Program;
use groundswell_running::service::{OWN_BINARY, Supervisor, connect_address, port_variables};
use tokio_util::sync::CancellationToken;

use super::comparison::{Conditions, find_decline};
use crate::drivers::Site;
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::record::Validated;
use crate::version::Version;

/// How much of a failed command's output is logged: the end of a stack trace, whose last line may be only a bracket.
const LINES_TO_LOG: usize = 8;
/// A version must be much worse in this many rounds, so that neither a cold cache nor a busy moment fails it.
const ROUNDS: usize = 3;
const ROUND_PAUSE: Duration = Duration::from_secs(3);
/// An answer is given up after this many times the old version's slowest, and the margin.
const PATIENCE_FACTOR: u32 = 10;
const PATIENCE_MARGIN: Duration = Duration::from_secs(30);
/// This stands for the slowest answer of an old version that was never validated.
const ASSUMED_SLOWEST: Duration = Duration::from_secs(10);

/// What ran before the processes that are validated.
#[derive(Clone, Copy)]
pub(super) struct Before {
    pub(super) tree: Option<Digest>,
    pub(super) had_clients: bool,
}

/// Validates `version`, records its score, and returns the scores in words. Dropping the future ends its commands.
pub(super) async fn validate(
    site: &mut Site<'_>,
    version: &Version,
    model: &Model,
    validation: &Validation,
    before: Before,
) -> Result<String, WorkError> {
    let mut cases = Vec::new();
    let mut set = None;
    if let ValidationBy::File(file) = &validation.by {
        let path = version.base.slot.join(file);
        let answers = model.answers.clone();
        let unreadable = |mistakes: Vec<String>| format!("{}: {}", file.display(), mistakes.join("; "));
        let read = move || read_cases(&path, &answers).map(|cases| (cases, std::fs::read(&path).ok()));
        let (lines, bytes) = blocking(read).await?.map_err(unreadable).map_err(WorkError::Failed)?;
        cases = lines;
        set = bytes.map(|bytes| Digest::of(&bytes));
    }

    let installed = site.installed();
    let supervisor = site.supervisor();
    let stop = CancellationToken::new();
    installed.outbox().show_activity(format!("version {} is being validated", version.name));
    let _ends_commands = stop.clone().drop_guard();
    let scoring = Scoring { installed, supervisor, version, model, validation, cases, set, before, stop };
    let (score, in_words) = scoring.compare_versions().await?;
    site.set_validated(version.tree, set.map(|set| Validated { set, score }));
    Ok(in_words)
}

struct Scoring<'a> {
    installed: &'a Installation,
    supervisor: &'a Supervisor,
    version: &'a Version,
    model: &'a Model,
    validation: &'a Validation,
    cases: Vec<Case>,
    /// The digest of the file with those cases.
    set: Option<Digest>,
    before: Before,
    stop: CancellationToken,
}

/// What the new version is compared with.
struct Old {
    name: String,
    score: Score,
    conditions: Conditions,
}

impl Scoring<'_> {
    /// Fails if the new version scores too low, or is too much worse than the old one. Returns its score, and both
    /// scores in words.
    async fn compare_versions(&self) -> Result<(Score, String), WorkError> {
        let mut old_rounds = Vec::new();
        let mut new_rounds = Vec::new();
        let mut patience = Patience::UNLIMITED;
        let own_ports = self.supervisor.own_ports();
        let program = &self.version.base;
        loop {
            let (old, new) = if self.before.had_clients && !new_rounds.is_empty() {
                // The old version's work for its clients slows the new one down, so the two must compete alike.
                tokio::join!(self.score_old(), self.score_at(&own_ports, program, patience))
            } else {
                let old = self.score_old().await;
                if let Some(old) = &old
                    && self.compares_figures_with(old)
                {
                    patience = self.patience_after(old);
                }
                (old, self.score_at(&own_ports, program, patience).await)
            };
            let in_words = self.judge_score(&new, old.as_ref())?;

            let Some(old) = old.filter(|old| self.compares_figures_with(old)) else {
                return Ok((new, in_words));
            };
            old_rounds.push(old.score.figures);
            new_rounds.push(new.figures);
            let Some(decline) = find_decline(&new_rounds, &old_rounds, old.conditions) else {
                return Ok((new, in_words));
            };
            if new_rounds.len() == ROUNDS {
                return Err(WorkError::Failed(format!("validation failed: {decline}")));
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    fn compares_figures_with(&self, old: &Old) -> bool {
        self.model.is_compared() && old.score.fault.is_none() && old.score.figures.answers() > 0
    }

    fn patience_after(&self, old: &Old) -> Patience {
        let time = PATIENCE_MARGIN + PATIENCE_FACTOR * old.score.slowest;
        // A request may queue behind clients. Without a proxy, no prompt has loaded the weights yet.
        let may_begin_late = old.conditions == Conditions::ApartWithClients || !self.model.proxy;
        Patience { to_begin: if may_begin_late { Duration::MAX } else { time }, to_end: time }
    }

    /// Scores the old version if it runs unhindered. Otherwise returns what it once scored on the same file.
    async fn score_old(&self) -> Option<Old> {
        let Some(previous) = self.supervisor.previous() else { return self.recorded_score() };
        // The new version has no share yet, so the ports reach the old one.
        let ports =
            if self.supervisor.share().is_some() { self.supervisor.ports() } else { previous.ports.clone() };
        let score = self.score_at(&ports, &previous.program, self.patience_with_old()).await;
        // An old version that hangs, or whose clients disturb it, must not lower the bar.
        let may_be_hindered = score.fault.is_some() || self.before.had_clients;
        if may_be_hindered
            && let Some(recorded) = self.recorded_score()
            && score.value < recorded.score.value
        {
            return Some(recorded);
        }
        Some(Old { name: previous.program.version.clone(), score, conditions: Conditions::SideBySide })
    }

    /// A version that hangs must not keep its fix waiting. The margin is doubled, since it has clients to serve first.
    fn patience_with_old(&self) -> Patience {
        let record = self.before.tree.and_then(|tree| self.installed.record().version(tree));
        let validated = record.and_then(|record| record.validated.as_ref());
        let slowest = validated.map_or(ASSUMED_SLOWEST, |validated| validated.score.slowest);
        let time = 2 * PATIENCE_MARGIN + PATIENCE_FACTOR * slowest;
        Patience { to_begin: time, to_end: time }
    }

    fn recorded_score(&self) -> Option<Old> {
        let record = self.installed.record().version(self.before.tree?)?;
        let validated = record.validated.as_ref().filter(|validated| Some(validated.set) == self.set)?;
        let conditions =
            if self.before.had_clients { Conditions::ApartWithClients } else { Conditions::Apart };
        Some(Old { name: record.version.clone(), score: validated.score.clone(), conditions })
    }

    /// Returns the scores in words, or why the new one is not enough.
    fn judge_score(&self, new: &Score, old: Option<&Old>) -> Result<String, WorkError> {
        let bad_answers = &new.bad_answers;
        let fail = |why| {
            Err(WorkError::BadAnswers {
                why,
                answers: bad_answers.iter().map(|answer| note(answer)).collect(),
            })
        };
        let name = &self.version.name;
        if let Some(fault) = &new.fault {
            return fail(format!("validation failed: {fault}"));
        }
        let Some(new) = new.value else {
            return Ok(format!(
                "version {name} has answered {} requests, and has no score, since no line expects anything",
                self.cases.len()
            ));
        };

        let Validation { by, worse_by, at_least, .. } = self.validation;
        let unit = if matches!(by, ValidationBy::File(_)) { Unit::Share } else { Unit::Plain };
        let amount = |value: Value| words::amount(value, unit);
        let scores = format!("version {name} scores {} in validation", amount(new));
        if let Some(least) = *at_least
            && new < least
        {
            return fail(format!("{scores}, and must reach {}", amount(least)));
        }

        let Some(old) = old else { return Ok(scores) };
        let old_name = if old.name == *name { "without the change" } else { &old.name };
        match old.score.value {
            Some(old) if new < old.saturating_sub(*worse_by) => fail(format!(
                "{scores}, and {old_name} scores {}; it may be worse by {}",
                amount(old),
                amount(*worse_by)
            )),
            Some(old) => Ok(format!("{scores}, and {old_name} scores {}", amount(old))),
            // A broken version must not keep its successor out.
            None => Ok(format!("{scores}, and {old_name} could not be scored")),
        }
    }

    /// Scores the server that listens on `ports`.
    async fn score_at(&self, ports: &[Port], program: &Program, patience: Patience) -> Score {
        let Some(port) = ports.first() else { return failed("it has no port".to_owned()) };
        let address = connect_address(port.address);
        match &self.validation.by {
            ValidationBy::File(_) => {
                let server = Server::new(address, |name| program.variable(name));
                self.score_by_cases(&server, patience).await
            }
            ValidationBy::Command(command) => self.score_by_command(command, ports, address).await,
        }
    }

    async fn score_by_cases(&self, server: &Server, patience: Patience) -> Score {
        let timeout = self.validation.timeout;
        let has_old_version = self.supervisor.previous().is_some();
        let scoring = score(server, &self.cases, &self.model.answers, patience, has_old_version);
        match tokio::time::timeout(timeout, scoring).await {
            Ok(score) => score,
            Err(_) => failed(format!("it did not answer all lines within its `timeout` of {timeout:?}")),
        }
    }

    /// Runs the release's command, whose last line is the score.
    async fn score_by_command(&self, command: &[String], ports: &[Port], address: SocketAddr) -> Score {
        let mut program = self.version.probe_program(&self.supervisor.own_ports());
        program.environment.extend(ports.iter().flat_map(|port| port_variables(&port.name, port.address)));
        program.environment.insert("SWELL_MODEL_URL".to_owned(), format!("http://{address}"));
        let directory = self.installed.service_folder();
        let target = ProbeTarget {
            program,
            expands_variables: true,
            directory,
            addresses: vec![address],
            service: None,
            shim: OWN_BINARY.into(),
        };

        let why = match read_output(command, &target, self.validation.timeout, &self.stop).await {
            Ok(output) => match read_number(last_line(&output)) {
                Ok(value) => return Score { value: Some(value), ..Score::default() },
                Err(failure) => note(&failure.why),
            },
            Err(failure) => failure.describe(LINES_TO_LOG).to_string(),
        };
        // What a program prints stays on this machine.
        tracing::warn!(component = self.installed.name(), "The validation's command gave no score: {why}.");
        failed("its command gave no score: the agent's log says why".to_owned())
    }
}

fn failed(why: String) -> Score {
    Score { fault: Some(why), ..Score::default() }
}

fn last_line(output: &[u8]) -> &[u8] {
    output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default()
}
