//! Passes the fleet's troubles on to this machine's receivers, if it has any.

use std::time::Duration;

use groundswell_api::messages::AgentStatus;
use groundswell_reporting::notifications::Notifier;
use groundswell_reporting::notifications::claims::Witnesses;
use groundswell_running::beat;
use tokio::time::{Instant, sleep};

use super::Exchange;
use super::exchange::REPEAT_EVERY;

const NOTIFY_EVERY: Duration = Duration::from_secs(5);
/// A status lists every member, so a large fleet takes them less often.
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(1);
/// The collectors' word must not run out between two turns.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// How long a machine that leaves the messages to others stays with that.
const STANDS_BY_FOR: Duration = Duration::from_secs(600);

/// Keeps showing the `notifier` the agent's status, with the troubles that the collectors know of.
pub(crate) async fn notify_of_troubles<F: Future<Output = AgentStatus>>(
    exchange: Exchange,
    notifier: Notifier,
    claims: impl Witnesses,
    read_status: impl Fn() -> F,
) {
    let began = Instant::now();
    let mut sends_since = None::<Instant>;
    loop {
        beat::wait(NOTIFY_EVERY).await;
        let Some(receiver) = notifier.receivers().into_iter().next() else { continue };
        if sends_since.is_none_or(|since| since.elapsed() > STANDS_BY_FOR) {
            if claims.stands_by(&receiver).await {
                sleep(STANDS_BY_FOR).await;
                continue;
            }
            sends_since = Some(Instant::now());
        }

        exchange.ask_collectors().await;
        let status = read_status().await;
        // Until then, a trouble that was told before this start may not have been told again.
        let knows_all = began.elapsed() > REPEAT_EVERY * 3 / 2;
        notifier.observe_troubles(&status, knows_all);
        let pause = PAUSE_PER_MEMBER * u32::try_from(status.node.members.len()).unwrap_or(u32::MAX);
        sleep(pause.min(PAUSE_MAX)).await;
    }
}
