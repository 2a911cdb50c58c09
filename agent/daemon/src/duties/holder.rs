//! Drives the core's [`Attempt`]: delivers its requests, runs its job, and wakes it when it is due.

use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::duty::{Attempt, Conclusion, Effect, Input, JobEnd, Request, Standing};
use groundswell_protocol::time::Time;
use groundswell_running::service::watcher::Deadline;
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// A job that one machine of the fleet does.
pub(crate) trait Job: Sync {
    /// Delivers a request to its grantor. Returns `None` if that does not answer.
    fn ask(&self, request: &Request) -> impl Future<Output = Option<Standing>> + Send;

    /// Does the job on this machine, for no longer than the lease allows.
    fn run(&self, lease: Lease) -> impl Future<Output = JobEnd> + Send;
}

/// Tells a running job when it must end.
pub(crate) struct Lease {
    /// Its processes must be killed at this time, even without the agent. Renewals move it.
    pub(crate) deadline: watch::Receiver<Deadline>,
    /// Is cancelled when the job is no longer wanted.
    pub(crate) stop: CancellationToken,
}

/// Learns how the job has ended elsewhere, or runs it here. Cancelling `abort` ends the job in order.
pub(crate) async fn attempt(job: &impl Job, grantors: Vec<NodeId>, abort: CancellationToken) -> Conclusion {
    let Ok(seed) = getrandom::u64() else { return Conclusion::Open };
    let mut attempt = Attempt::new(now(), grantors, seed);
    let deadline = watch::Sender::new(Deadline::at(0));
    let stop = CancellationToken::new();
    let mut pending_inputs = FuturesUnordered::new();
    pending_inputs.push(abort.cancelled_owned().map(|()| Input::Abort).boxed());

    while let Some(due) = attempt.next_deadline() {
        let input = tokio::select! {
            Some(input) = pending_inputs.next() => input,
            () = sleep(Duration::from_millis(due.since(now()).0)) => Input::Wake,
        };
        let mut effects = Vec::new();
        attempt.handle(now(), input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Ask(request) => pending_inputs.push(ask(job, request).boxed()),
                Effect::Start { until } => {
                    deadline.send_replace(Deadline::at(until.0));
                    let lease = Lease { deadline: deadline.subscribe(), stop: stop.clone() };
                    pending_inputs.push(job.run(lease).map(Input::JobEnded).boxed());
                }
                Effect::Extend { until } => {
                    deadline.send_replace(Deadline::at(until.0));
                }
                Effect::Stop => stop.cancel(),
                Effect::Finish(conclusion) => return conclusion,
            }
        }
    }
    Conclusion::Open
}

async fn ask(job: &impl Job, request: Request) -> Input {
    let standing = job.ask(&request).await;
    Input::Answered(request, standing)
}

/// Reads the clock by which the job is killed. It goes on while the machine is suspended.
pub(crate) fn now() -> Time {
    Time(Deadline::after(Duration::ZERO).milliseconds())
}
