//! Reaches into a component on one machine, over the fleet's own links, to run a command or forward a port.
//!
//! [`TargetRequest::find`] finds the machine, and [`connect`] gets an encrypted wire to it.

mod target;

use std::io;
use std::time::{Duration, Instant};

use groundswell_api::access::{AccessPermit, Failure, FailureKind, Message, Purpose, Wire};
use groundswell_api::calls::Caller as _;
use groundswell_api::calls::permit::RESTART_WITHIN;
use groundswell_api::calls::request::RecordAccess;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_protocol::wire::codec;
use groundswell_release::observer::Observer;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_release::signed::Signed;
use groundswell_release::signers::choose_signers_for;
use groundswell_units::formatting::literal;

pub use self::target::{Target, TargetRequest};

/// The machine itself gives up sooner, and says why.
const READY_WITHIN: Duration = Duration::from_secs(90);
const RETRY_EVERY: Duration = Duration::from_millis(500);

/// A wire whose permit the machine has accepted.
pub struct Accepted {
    pub wire: Wire,
    /// The number of a forwarded port.
    pub port: Option<u16>,
}

/// Tries for a while, since the machine's agent may just have restarted. A command begins only once its pipes are opened
/// on the accepted wire, so none can run twice.
pub async fn connect(
    target: &Target,
    purpose: Purpose,
    what: &str,
    observer: &dyn Observer,
) -> Result<Accepted, Problem> {
    let deadline = Instant::now() + RESTART_WITHIN;
    let mut is_first = true;
    loop {
        let error = match connect_once(target, purpose.clone(), what).await {
            Err(error) if error.kind == ProblemKind::Unreachable => error,
            outcome => return outcome,
        };
        if is_first {
            observer.alert(&format!("waiting for {}: {}", target.machine, error.why));
            is_first = false;
        }
        if Instant::now() >= deadline {
            return Err(error);
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}

/// Makes sure who is at the other end, and only then signs. `what` is the headline of any error.
async fn connect_once(target: &Target, purpose: Purpose, what: &str) -> Result<Accepted, Problem> {
    let subject = Subject::new(target.environment.as_slice(), Some(&target.component));
    let signers = match choose_signers_for(&target.policy, RoleName::Operator, subject, &target.keys, what) {
        Ok(operators) => operators,
        // The machine may name a person's key.
        Err(_) if !target.keys.is_empty() && target.are_keys_named => target.keys.iter().collect(),
        Err(problem) => return Err(problem),
    };
    let node = target.machine.node;
    let broken = |error: io::Error| unreachable(what, &error.to_string());
    let mut wire = target.client.wire(node).await.map_err(|error| unreachable(what, &error.why))?;
    let handshake = wire.encrypt_to(&node).await.map_err(broken)?;

    let component = target.component.clone();
    let permit = AccessPermit { node, handshake, component, purpose, reason: target.reason.clone() };
    let permit = Signed::new(&permit, &signers)?;
    wire.send(&codec::encode(&permit)).await.map_err(broken)?;
    let answer = wire.receive(READY_WITHIN).await.map_err(broken)?;
    let port = match Message::from_frame(&answer).map_err(broken)? {
        Message::Ready { port } => port,
        Message::Failed(failure) => return Err(failed(what, &failure)),
        _ => return Err(unreachable(what, "its answer is invalid")),
    };

    if node != target.agent {
        // The entry that counts is the machine's own, which it has made already.
        let _ = target.client.ask(target.agent, &RecordAccess { permit }).await;
    }
    Ok(Accepted { wire, port })
}

pub fn unreachable(what: &str, why: &str) -> Problem {
    Problem::unreachable(what, literal(why), "`swell status --links` shows who reaches whom")
}

pub fn failed(what: &str, failure: &Failure) -> Problem {
    let kind = match failure.kind {
        FailureKind::Refused => ProblemKind::Refused,
        FailureKind::NotFound => ProblemKind::NotFound,
        FailureKind::Local => ProblemKind::Local,
    };
    Problem::new(kind, what, literal(&failure.why), literal(&failure.todo))
}
