//! Scores the new and the old version before any client reaches the new one.

use groundswell_measuring::read_number;
use groundswell_protocol::measure::{Unit, Value, words};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_release::definition::{Answers, Port, Validation, ValidationBy};
use groundswell_release::validation::{Case, read_cases};
use groundswell_running::health::{ProbeTarget, note, read_output};
use groundswell_running::model::validating::{Score, score};
use groundswell_running::service::{OWN_BINARY, ServiceError, connect_address, port_variables};
use tokio_util::sync::CancellationToken;

use crate::error::{WorkError, blocking};
use crate::version::Version;
use crate::worker::Worker;

/// Enough for the end of a stack trace, whose last line may be only a bracket.
const LINES_TO_LOG: usize = 8;

struct Scoring<'a> {
    version: &'a Version,
    validation: &'a Validation,
    answers: &'a Answers,
    cases: Vec<Case>,
    stop: CancellationToken,
}

impl Worker {
    /// Ends early if the rollout is stopped, or the agent is.
    pub(crate) async fn validate(&mut self, version: &Version) -> Result<(), WorkError> {
        let Some((model, stopped)) = version.definition.model.as_ref().zip(self.rollout_stopped.clone())
        else {
            return Ok(());
        };
        let Some(validation) = &model.validation else { return Ok(()) };
        let cases = match &validation.by {
            ValidationBy::Command(_) => Vec::new(),
            ValidationBy::File(file) => {
                let (path, answers) = (version.base.slot.join(file), model.answers.clone());
                let unreadable =
                    |all: Vec<String>| WorkError::Failed(format!("{}: {}", file.display(), all.join("; ")));
                blocking(move || read_cases(&path, &answers)).await?.map_err(unreadable)?
            }
        };
        self.context
            .status
            .send_modify(|status| status.remark = Some(format!("{} is being validated", version.name)));
        let scoring =
            Scoring { version, validation, answers: &model.answers, cases, stop: CancellationToken::new() };
        let _ends_commands = scoring.stop.clone().drop_guard();
        let scores = tokio::select! {
            scores = self.compare_versions(&scoring) => scores.map_err(WorkError::Failed)?,
            () = stopped.cancelled() => return Err(WorkError::Failed("the rollout was stopped".to_owned())),
            () = self.context.shutdown.cancelled() => return Err(ServiceError::Closed.into()),
        };
        self.model.scores = Some((version.tree, scores.clone()));
        self.note(ServiceStep::Hook, scores).await;
        Ok(())
    }

    /// Returns the scores in words.
    async fn compare_versions(&self, scoring: &Scoring<'_>) -> Result<String, String> {
        let own_ports = self.supervisor.own_ports();
        let (Score { value, fault }, name) =
            (self.score_at(&own_ports, scoring).await, &scoring.version.name);
        if let Some(fault) = fault {
            return Err(format!("validation failed: {fault}"));
        }
        let Some(new) = value else {
            return Ok(format!(
                "{name} has answered {} requests, and has no score, since no line has `expect`",
                scoring.cases.len()
            ));
        };
        let Validation { by, worse_by, at_least, .. } = scoring.validation;
        let unit = if matches!(by, ValidationBy::File(_)) { Unit::Share } else { Unit::Plain };
        let amount = |value: Value| words::amount(value, unit);
        let scores = format!("{name} scores {} in validation", amount(new));
        if let Some(least) = at_least.filter(|least| new < *least) {
            return Err(format!("{scores}, and must reach {}", amount(least)));
        }
        let Some(previous) = self.supervisor.previous() else { return Ok(scores) };
        // The new version has no share yet, so the ports reach the old one.
        let ports =
            if self.supervisor.share().is_some() { self.supervisor.ports() } else { previous.ports.clone() };
        let old_name = &previous.program.version;
        match self.score_at(&ports, scoring).await.value {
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

    async fn score_at(&self, ports: &[Port], scoring: &Scoring<'_>) -> Score {
        let failed = |why: String| Score { value: None, fault: Some(why) };
        let Some(address) = ports.first().map(|port| connect_address(port.address)) else {
            return failed("it has no port".to_owned());
        };
        let Validation { by, timeout, .. } = scoring.validation;
        let ValidationBy::Command(command) = by else {
            let scored =
                score(address, &scoring.cases, scoring.answers, self.supervisor.previous().is_some());
            let late = |_| failed(format!("it did not answer all lines within its `timeout` of {timeout:?}"));
            return tokio::time::timeout(*timeout, scored).await.unwrap_or_else(late);
        };
        let mut program = self.probe_program(scoring.version);
        program.environment.extend(ports.iter().flat_map(|port| port_variables(&port.name, port.address)));
        program.environment.insert("SWELL_MODEL_URL".to_owned(), format!("http://{address}"));
        let command = scoring.version.command(command, &program.environment);
        let directory = self.context.data.join("services").join(self.name());
        let target = ProbeTarget {
            program,
            directory,
            addresses: vec![address],
            service: None,
            shim: OWN_BINARY.into(),
        };
        // What a program prints stays on this machine.
        let why = match read_output(&command, &target, *timeout, &scoring.stop)
            .await
            .map(|output| read_number(last_line(&output)))
        {
            Ok(Ok(value)) => return Score { value: Some(value), fault: None },
            Ok(Err(failure)) => note(&failure.why),
            Err(failure) => failure.describe(LINES_TO_LOG),
        };
        tracing::warn!(component = self.name(), "The validation's command gave no score: {why}.");
        failed("its command gave no score: the agent's log says why".to_owned())
    }
}

fn last_line(output: &[u8]) -> &[u8] {
    output.trim_ascii_end().rsplit(|byte| *byte == b'\n').next().unwrap_or_default()
}
