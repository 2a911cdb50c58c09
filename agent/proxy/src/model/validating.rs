//! Scores a model's server on a validation set: a file with one request a line, and the answer that is expected.

use std::time::Duration;

use groundswell_protocol::measure::{ONE, Value};
use groundswell_release::definition::Answers;
use groundswell_release::definition::validation::{Case, Outcome};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::asking::post;
pub use super::asking::{Patience, Server};
use super::formats::{Finish, Sampling};
use super::reading::{Flaw, Generated, Reply};
use crate::figures::Figures;

const ANSWERS_SHOWN: usize = 3;
/// Longer rests would double the minutes that a slow model takes to fail.
const REST_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Score {
    /// The share of right answers in millionths, or `None` if no line expects anything.
    pub value: Option<Value>,
    pub figures: Figures,
    /// The time of the answer that took longest.
    pub slowest: Duration,
    /// The first thing that a working model would not have done. It has none of the model's output.
    #[serde(skip)]
    pub fault: Option<String>,
    /// The first answers that were not right. They are the model's output.
    #[serde(skip)]
    pub bad_answers: Vec<String>,
}

impl Score {
    /// Keeps the first fault, with its answer alone.
    fn fail(&mut self, why: String, case: &Case, reply: &Reply) {
        if self.fault.is_none() {
            self.bad_answers.clear();
            self.show(case, reply);
            self.fault = Some(why);
        }
    }

    fn show(&mut self, case: &Case, reply: &Reply) {
        if self.fault.is_some() || self.bad_answers.len() >= ANSWERS_SHOWN {
            return;
        }
        let is_cut =
            reply.generated.as_ref().is_some_and(|generated| generated.finish == Some(Finish::Length));
        let how = if is_cut { ", cut at a limit on tokens" } else { "" };
        let answer = if reply.excerpt.is_empty() { "(nothing)" } else { reply.excerpt.trim() };
        self.bad_answers.push(format!("the answer to line {}{how}: {answer}", case.line));
    }
}

/// Sends each case to the server, and scores the answers. With `rests`, it pauses for as long as each answer
/// took, up to two seconds, which lets clients have their turn.
pub async fn score(to: &Server, cases: &[Case], answers: &Answers, patience: Patience, rests: bool) -> Score {
    let mut score = Score::default();
    let mut right = 0;
    let mut absent = Vec::new();
    for case in cases {
        let request = case.request.to_string();
        let sampling = Sampling::of(request.as_bytes());
        let path = case.path(answers);
        let began = Instant::now();
        let reply = post(to, path, request, answers, patience).await;
        score.slowest = score.slowest.max(began.elapsed());

        if let Some(flaw) = &reply.flaw {
            score.fail(format!("it gives no answer to line {}: POST {path} {flaw}", case.line), case, &reply);
            if matches!(flaw, Flaw::Silent(_) | Flaw::Endless(_)) {
                // Each further line could take as long.
                return score;
            }
            continue;
        }

        if let Some(generated) = &reply.generated {
            score.figures.merge(&generated.figures(&sampling));
        }
        match case.judge(&reply.answer, reply.generated.as_ref().map(Generated::text), answers) {
            None => {}
            Some(Outcome::Right) => right += 1,
            Some(Outcome::Wrong) => score.show(case, &reply),
            Some(Outcome::Absent) => {
                absent.push(case.line);
                score.show(case, &reply);
            }
            Some(Outcome::NotANumber) => {
                score.fail(format!("it answers NaN to line {}", case.line), case, &reply);
            }
        }
        if rests {
            tokio::time::sleep(began.elapsed().min(REST_MAX)).await;
        }
    }

    let expected: Value = cases.iter().map(|case| Value::from(case.is_scored())).sum();
    // Two versions would be equally bad at a set that does not fit their answers.
    let are_most_absent = Value::try_from(2 * absent.len()).is_ok_and(|twice| twice > expected);
    if are_most_absent && let Some(line) = absent.first() {
        score.fault.get_or_insert(format!(
            "most answers lack what is expected, as for line {line}: check `label`, `score` and `expect`"
        ));
    } else if expected > 0 && right == 0 {
        score.fault.get_or_insert_with(|| "it gets no line right".to_owned());
    }
    Score { value: (right * ONE).checked_div(expected), ..score }
}
