//! Follows a rollout of settings to its end, for `--wait`.

use std::time::{Duration, Instant};

use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::gate::Hold;
use groundswell_release::joining::admitted::Admitted;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::failure::{CliError, Code};
use crate::progress::spinner;
use crate::prompt::print_note;

const WATCH_EVERY: Duration = Duration::from_millis(300);
const HELD_NOTE_AFTER: Duration = Duration::from_secs(20);
/// How long the agent may be away, or not know the rollout, as after a restart.
const ABSENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) ending: Option<Ending>,
    pub(super) stopped_why: Option<String>,
}

impl Outcome {
    /// `None` while it is under way, or not known.
    fn of(status: &Status, id: RolloutId, names: &Admitted) -> Option<Self> {
        if let Some(rollout) = status.rollouts.iter().find(|one| one.rollout == id) {
            let stopped_why = rollout.stopped_why.as_ref().map(|why| stop_reason(why, rollout, names));
            return (rollout.ending.is_some() || stopped_why.is_some())
                .then_some(Self { ending: rollout.ending, stopped_why });
        }
        let ending = status.ended.iter().find(|one| one.rollout == id)?.ending;
        let stopped_why = (ending == Ending::Stopped).then(|| "see `swell rollout list`".to_owned());
        Some(Self { ending: Some(ending), stopped_why })
    }
}

/// With what the first failing machine said.
fn stop_reason(why: &str, rollout: &RolloutStatus, names: &Admitted) -> String {
    let failed = rollout.votes.iter().find(|vote| matches!(vote.state, Some(VoteState::Failed(_))));
    failed.map_or_else(
        || why.to_owned(),
        |vote| format!("{why} ({}: {})", names.describe(&vote.node), vote.note),
    )
}

pub(super) fn wait_for_end(
    mut daemon: Daemon,
    id: RolloutId,
    context: &Context,
) -> Result<Outcome, CliError> {
    let progress = spinner("waiting for the rollout", context.screen);
    let (began, mut seen_at, mut said) = (Instant::now(), Instant::now(), false);
    let names = context.names();
    let ended = loop {
        let status = daemon.status().map(|status| status.node);
        if let Some(outcome) = status.as_ref().ok().and_then(|status| Outcome::of(status, id, &names)) {
            break Ok(outcome);
        }
        match status.map(|status| status.rollouts.into_iter().find(|one| one.rollout == id)) {
            Ok(Some(rollout)) => {
                seen_at = Instant::now();
                let is_held =
                    !matches!(rollout.hold, Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader);
                if is_held && began.elapsed() > HELD_NOTE_AFTER && !std::mem::replace(&mut said, true) {
                    let id = id.0.short();
                    print_note(&format!(
                        "it is held: `swell rollout explain {id}` says why, and Ctrl-C only ends this wait"
                    ));
                }
                progress.iter().for_each(|bar| bar.set_message(format!("open on {} machines", rollout.open)));
            }
            lost if seen_at.elapsed() >= ABSENCE_MAX => {
                let unknown = || {
                    CliError::new(
                        Code::NotFound,
                        "cannot wait",
                        "the agent no longer knows it",
                        "see `swell rollout list`",
                    )
                };
                break Err(lost.err().unwrap_or_else(unknown));
            }
            Ok(None) => {}
            Err(_) => {
                daemon =
                    context.reconnector()().and_then(|client| Daemon::new(client).ok()).unwrap_or(daemon);
            }
        }
        std::thread::sleep(WATCH_EVERY);
    };
    progress.iter().for_each(indicatif::ProgressBar::finish_and_clear);
    ended
}
