//! Scores a model's new and old version before any client reaches the new one, by a file of test cases or by a command.

use std::net::SocketAddr;

use groundswell_measuring::read_number;
use groundswell_protocol::measure::{Unit, Value, words};
use groundswell_proxy::model::validating::{Score, score};
use groundswell_release::definition::validation::{Case, read_cases};
use groundswell_release::definition::{Answers, Port, Validation, ValidationBy};
use groundswell_running::health::{ProbeTarget, note, read_output};
use groundswell_running::service::{OWN_BINARY, Supervisor, connect_address, port_variables};
use tokio_util::sync::CancellationToken;

use crate::drivers::Site;
use crate::error::{WorkError, blocking};
use crate::installation::Installation;
use crate::version::Version;

/// How much of a failed command's output is logged: the end of a stack trace, whose last line may be only a bracket.
const LINES_TO_LOG: usize = 8;

/// Validates `version`, and returns the scores in words. Dropping the future ends its commands.
pub(super) async fn validate(
    site: &Site<'_>,
    version: &Version,
    validation: &Validation,
    answers: &Answers,
) -> Result<String, WorkError> {
    let cases = match &validation.by {
        ValidationBy::Command(_) => Vec::new(),
        ValidationBy::File(file) => {
            let path = version.base.slot.join(file);
            let answers = answers.clone();
            let unreadable = |mistakes: Vec<String>| {
                WorkError::Failed(format!("{}: {}", file.display(), mistakes.join("; ")))
            };
            blocking(move || read_cases(&path, &answers)).await?.map_err(unreadable)?
        }
    };

    let installed = site.installed();
    let supervisor = site.supervisor();
    let stop = CancellationToken::new();
    installed.outbox().show_activity(format!("version {} is being validated", version.name));
    let _ends_commands = stop.clone().drop_guard();
    let scoring = Scoring { installed, supervisor, version, validation, answers, cases, stop };
    scoring.compare_versions().await.map_err(WorkError::Failed)
}

struct Scoring<'a> {
    installed: &'a Installation,
    supervisor: &'a Supervisor,
    version: &'a Version,
    validation: &'a Validation,
    answers: &'a Answers,
    cases: Vec<Case>,
    stop: CancellationToken,
}

impl Scoring<'_> {
    /// Fails if the new version scores too low, or too much worse than the old one. Returns the scores in words.
    async fn compare_versions(&self) -> Result<String, String> {
        let own_ports = self.supervisor.own_ports();
        let Score { value, fault } = self.score_at(&own_ports).await;
        let name = &self.version.name;
        if let Some(fault) = fault {
            return Err(format!("validation failed: {fault}"));
        }
        let Some(new) = value else {
            return Ok(format!(
                "version {name} has answered {} requests, and has no score, since no line has `expect`",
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
            return Err(format!("{scores}, and must reach {}", amount(least)));
        }

        let Some(previous) = self.supervisor.previous() else { return Ok(scores) };
        // The new version has no share yet, so the ports reach the old one.
        let ports =
            if self.supervisor.share().is_some() { self.supervisor.ports() } else { previous.ports.clone() };
        let old_name = &previous.program.version;
        match self.score_at(&ports).await.value {
            Some(old) if new < old.saturating_sub(*worse_by) => Err(format!(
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
    async fn score_at(&self, ports: &[Port]) -> Score {
        let Some(port) = ports.first() else { return failed("it has no port".to_owned()) };
        let address = connect_address(port.address);
        match &self.validation.by {
            ValidationBy::File(_) => self.score_by_cases(address).await,
            ValidationBy::Command(command) => self.score_by_command(command, ports, address).await,
        }
    }

    async fn score_by_cases(&self, address: SocketAddr) -> Score {
        let timeout = self.validation.timeout;
        let has_old_version = self.supervisor.previous().is_some();
        let scoring = score(address, &self.cases, self.answers, has_old_version);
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
                Ok(value) => return Score { value: Some(value), fault: None },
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
    Score { value: None, fault: Some(why) }
}

fn last_line(output: &[u8]) -> &[u8] {
    output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default()
}
