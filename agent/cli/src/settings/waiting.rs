//! Follows a rollout of settings to its end, for `--wait`.

use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::record::Ending;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::literal;

use crate::context::Context;
use crate::daemon::Daemon;
use crate::following::{self, MACHINES_SHOWN, Until, follow};

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) ending: Option<Ending>,
    /// With what the first failing machine said.
    pub(super) stopped_why: Option<String>,
}

pub(super) fn wait_for_end(daemon: Daemon, id: RolloutId, context: &Context) -> Result<Outcome, CliError> {
    let followed = follow(daemon, &[id], Until::End, context)?;
    if followed.outcome == following::Outcome::Done && !context.screen.json {
        for one in followed.exceptions.iter().take(MACHINES_SHOWN) {
            print_note(&literal(&format!("not on {}: {}", one.machine, one.why)));
        }
    }
    let first = followed.exceptions.first().map(|one| format!(" ({}: {})", one.machine, one.why));
    let why =
        followed.why.unwrap_or_else(|| "no machine has taken them".to_owned()) + &first.unwrap_or_default();
    Ok(match followed.outcome {
        following::Outcome::Done => Outcome { ending: Some(Ending::Done), stopped_why: None },
        following::Outcome::Superseded => Outcome { ending: Some(Ending::Superseded), stopped_why: None },
        following::Outcome::Stopped => Outcome { ending: Some(Ending::Stopped), stopped_why: Some(why) },
        following::Outcome::Failed | following::Outcome::Waiting => {
            Outcome { ending: None, stopped_why: Some(why) }
        }
    })
}
