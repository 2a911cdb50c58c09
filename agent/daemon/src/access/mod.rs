//! The machine's end of `swell run` and `swell forward`. `groundswell_api::access` describes what is spoken.
//!
//! `reaching` opens wires to other machines, `permission` decides who may use one, and `ports` serves a forwarded port.
//! Every frame passes through [`Access::carry`], which stops as soon as the permit would no longer be accepted.

mod permission;
mod ports;
pub(crate) mod reaching;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::access::{AccessPermit, Failure, Message, Purpose, SILENCE_MAX, Wire};
use groundswell_api::calls::message::{self, refusal};
use groundswell_components::entrance::Entrance;
use groundswell_components::jobs::Job;
use groundswell_components::key_limits::gives_root;
use groundswell_components::status::Statuses;
use groundswell_history::audit::{Entry, Kind};
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::{NodeId, PublicKey};
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_protocol::wire::codec;
use groundswell_release::holders::describe_key;
use groundswell_release::signed::{Signed, Signers};
use groundswell_units::formatting::shell_word;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::DropGuard;

use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::peers::{MESSAGE_TIMEOUT, Peers, write_message};
use crate::standing::Standing;

/// How many wires may end here. It leaves half of a link's streams to the fleet.
const WIRES_MAX: usize = 32;
/// How soon a wire ends once its permit would no longer be accepted.
const CHECK_PERMIT_EVERY: Duration = Duration::from_millis(500);
/// How long a component that is in a switch is waited for.
const READY_WITHIN: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(100);

static WIRES: Semaphore = Semaphore::const_new(WIRES_MAX);

#[derive(Clone)]
pub(crate) struct Access {
    pub(crate) peers: Peers,
    pub(crate) mailbox: Mailbox,
    pub(crate) membership: Arc<Membership>,
    pub(crate) statuses: Statuses,
}

/// A permit with its verified signers, and the member that has passed it on.
struct Visit {
    caller: NodeId,
    permit: AccessPermit,
    signers: Signers,
}

/// What the operator's wire is joined to. Dropping it ends the command or the connections.
struct FarEnd {
    wire: Wire,
    port: Option<u16>,
    _command: Option<DropGuard>,
    _version: Option<Arc<Digest>>,
}

impl Access {
    /// Answers a call for a wire. It counts as a call of its member until the permit is accepted, and then gets a task.
    pub(crate) async fn answer(self, caller: NodeId, to: NodeId, stream: PieceStream) -> io::Result<()> {
        let mut stream = self.peers.irreplaceable(caller, stream);
        if to != self.peers.own_node() {
            return reaching::relay(&self.peers, to, stream).await;
        }
        write_message(&mut stream, &message::answer((), &[])?).await?;
        let mut wire = Wire::new(Box::new(stream));
        let handshake = wire.encrypt_as(&self.membership.identity).await?;
        // The operator may have to type a passphrase first.
        let permit = wire.receive(MESSAGE_TIMEOUT).await?;

        match self.admit(caller, handshake, &permit).await {
            Ok(visit) => {
                tokio::spawn(async move {
                    let failure = self.host(&visit, &mut wire).await;
                    give_up(wire, failure).await;
                });
            }
            Err(failure) => {
                tracing::warn!(via = caller.short(), "Refused a command or a port: {}.", failure.why);
                give_up(wire, failure).await;
            }
        }
        Ok(())
    }

    /// Records a permit for another machine, since people read the history of the agent that they talk to.
    pub(crate) async fn record_passed_on(&self, permit: &Signed) -> io::Result<()> {
        let (permit, signers) = permit.open::<AccessPermit>().ok_or_else(|| refusal("it is no permit"))?;
        if !permit.component.is_valid() {
            return Err(refusal("it names no component"));
        }
        self.record(
            &permit,
            format!(
                "Passed on to {}: {}.",
                permit.node.short(),
                describe(&permit, &self.name_keys(&signers))
            ),
        )
        .await;
        Ok(())
    }

    async fn admit(&self, caller: NodeId, handshake: Digest, permit: &[u8]) -> Result<Visit, Failure> {
        let invalid = || Failure::refused("the permit is not for this connection", "run the command again");
        let signed: Signed = codec::decode(permit).map_err(|_| invalid())?;
        let (permit, signers) = signed.open::<AccessPermit>().ok_or_else(invalid)?;
        if permit.handshake != handshake
            || permit.node != self.peers.own_node()
            || !permit.component.is_valid()
        {
            return Err(invalid());
        }
        let visit = Visit { caller, permit, signers };
        self.authorise(&visit).await?;
        Ok(visit)
    }

    async fn authorise(&self, visit: &Visit) -> Result<(), Failure> {
        if !self.peers.is_member(&visit.caller) {
            return Err(Failure::refused(
                "the agent that passes it on is not a member",
                "name another --agent",
            ));
        }
        let config = self.mailbox.ask(Request::Config).await?;
        let bundle = self.membership.bundle().ok_or_else(|| Failure::local("it is in no fleet yet"))?;
        let policy = bundle.newest_policy();
        let AccessPermit { node, component, purpose, .. } = &visit.permit;
        let mut standing = Standing::of(&visit.signers, &bundle, *node, Some(component));
        if matches!(purpose, Purpose::Run(_)) {
            standing.deny_root(policy, || {
                config.component(component).is_some_and(|own| gives_root(&own, &config.data))
            });
        }
        permission::check(policy, &config.run_keys, &standing)
    }

    fn name_keys(&self, signers: &Signers) -> Vec<String> {
        let Some(bundle) = self.membership.bundle() else {
            return signers.keys().iter().map(PublicKey::short).collect();
        };
        signers.keys().iter().map(|key| describe_key(bundle.newest_policy(), key)).collect()
    }

    /// Serves a visit between its two entries in the history. Returns what to tell an operator who is still there.
    async fn host(&self, visit: &Visit, wire: &mut Wire) -> Failure {
        let Ok(_place) = WIRES.try_acquire() else {
            return Failure::refused(
                format!("{WIRES_MAX} commands and ports are open there"),
                "close one of them",
            );
        };
        let permit = &visit.permit;
        self.record(
            permit,
            format!("On this machine, {}.", describe(permit, &self.name_keys(&visit.signers))),
        )
        .await;
        // The event loop answers in order, so this also shows that it has taken the entry.
        if let Err(failure) = self.authorise(visit).await {
            return failure;
        }

        let began = Instant::now();
        let failure = tokio::select! {
            withdrawn = self.until_withdrawn(visit) => withdrawn,
            ended = self.carry(permit, wire) => ended,
        };
        let what = describe_purpose(&permit.purpose);
        let seconds = began.elapsed().as_secs();
        self.record(permit, format!("On this machine, {what} was closed after {seconds} s.")).await;
        failure
    }

    async fn record(&self, permit: &AccessPermit, what: String) {
        let entry = Entry { component: Some(permit.component.clone()), ..Entry::new(Kind::Access, what) };
        self.mailbox.tell(Request::Record(Box::new(entry))).await;
    }

    async fn until_withdrawn(&self, visit: &Visit) -> Failure {
        loop {
            sleep(CHECK_PERMIT_EVERY).await;
            if let Err(failure) = self.authorise(visit).await {
                return Failure { why: format!("it is no longer allowed: {}", failure.why), ..failure };
            }
        }
    }

    async fn carry(&self, permit: &AccessPermit, wire: &mut Wire) -> Failure {
        let mut far_end = match timeout(READY_WITHIN, self.open(permit)).await {
            Ok(Ok(far_end)) => far_end,
            Ok(Err(failure)) => return failure,
            Err(_) => {
                return Failure::local(format!("{} is busy, and nothing was started", permit.component));
            }
        };
        let ready = Message::Ready { port: far_end.port };
        if wire.send(&ready.to_frame()).await.is_ok() {
            wire.join(&mut far_end.wire, SILENCE_MAX).await;
        }
        Failure::local("it was killed there, or the connection was silent for too long")
    }

    /// Asks the component's task once that is idle. A release that waits for something gives up when a job is queued.
    async fn enter(&self, component: &ComponentName) -> Result<Entrance, Failure> {
        let missing = || {
            Failure::not_found(
                format!("it does not have {component}"),
                "`swell status` shows what runs where",
            )
        };
        let status = self.statuses.get(component).ok_or_else(missing)?;
        let jobs = status.borrow().jobs.as_ref().and_then(mpsc::WeakSender::upgrade);
        let jobs = jobs.ok_or_else(missing)?;
        let is_idle = || jobs.capacity() == jobs.max_capacity() && !status.borrow().is_switching;
        while !is_idle() {
            sleep(LOOK_EVERY).await;
        }
        let (answer, entrance) = oneshot::channel();
        jobs.try_send(Job::Enter(answer)).map_err(|_| missing())?;
        entrance.await.map_err(|_| missing())?
    }

    async fn open(&self, permit: &AccessPermit) -> Result<FarEnd, Failure> {
        let entrance = self.enter(&permit.component).await?;
        match &permit.purpose {
            Purpose::Run(invocation) => {
                let hold = Arc::clone(&entrance.hold);
                let (wire, command) = entrance.run(invocation.clone()).await?;
                Ok(FarEnd { wire, port: None, _command: Some(command), _version: Some(hold) })
            }
            Purpose::Forward(wanted) => {
                let port = entrance.port(wanted)?;
                let number = port.number();
                Ok(FarEnd { wire: ports::start(port), port: Some(number), _command: None, _version: None })
            }
        }
    }
}

async fn give_up(wire: Wire, failure: Failure) {
    wire.close_with(&Message::Failed(failure).to_frame(), SILENCE_MAX).await;
}

fn describe(permit: &AccessPermit, keys: &[String]) -> String {
    let what = format!(
        "key {} asked for {} in {}",
        keys.join(" and "),
        describe_purpose(&permit.purpose),
        permit.component
    );
    if permit.reason.is_empty() { what } else { format!("{what}: \"{}\"", to_note(&permit.reason)) }
}

fn describe_purpose(purpose: &Purpose) -> String {
    match purpose {
        Purpose::Run(invocation) => {
            let words: Vec<String> = invocation.words.iter().map(|word| shell_word(word)).collect();
            let whole = words.join(" ");
            let shown = to_note(&whole);
            let more = if shown.len() < whole.len() { "..." } else { "" };
            format!("the command `{shown}{more}`")
        }
        Purpose::Forward(port) => format!("a forward of the port {}", to_note(port)),
    }
}
