//! Delivers calls to other members, and answers theirs and those of the control socket.

use std::io;
use std::sync::{Arc, LazyLock, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use groundswell_api::calls::message::{self, answer, fill_batch, refusal};
use groundswell_api::calls::permit::{ExplainedPermit, Order};
use groundswell_api::calls::{Answers, Call, Caller, CopyStep};
use groundswell_api::components::Action;
use groundswell_api::logs::LogRequest;
use groundswell_api::network::Waiting;
use groundswell_components::logs;
use groundswell_config::{Config, LogReader};
use groundswell_http::budget::Budget;
use groundswell_network::joining::collectors;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_protocol::wire::codec;
use groundswell_release::disk::read_bounded;
use groundswell_release::encryption::sealing::unseal;
use groundswell_release::signed::{Signed, Signers};
use groundswell_secrets::mask::SECRET_BYTES_MAX;
use groundswell_secrets::redact::Redactor;
use groundswell_storage::copies::{Cipher, StateCopy, blocking, fetching, transfer};
use groundswell_storage::snapshots::Snapshots;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::backend::{AgentBackend, Request, shutting_down};
use super::{orders, platform};
use crate::control::Backend;

const CALLS_MAX: usize = 64;
/// So that one member cannot take them all.
const PER_MEMBER_MAX: usize = 16;
const PER_MEMBER_BYTES_MAX: usize = message::MEMORY_MAX / 4 * 3;
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(600);
/// A peer may have died unnoticed.
const WAITING_TIMEOUT: Duration = Duration::from_secs(2);
/// Of output, so that one who reads slowly holds no second copy of all.
const LINES_PER_MESSAGE: usize = 256;
/// How soon a call ends once its permit would no longer be accepted.
const CHECK_PERMIT_EVERY: Duration = Duration::from_millis(500);

static MEMORY: LazyLock<Budget> = LazyLock::new(|| Budget::new(message::MEMORY_MAX, message::SMALL));
/// Calls that read the disk at once. The size of their answers shows only when those are made.
static READING: Semaphore = Semaphore::const_new(2);

impl Caller for AgentBackend {
    async fn send(&self, node: NodeId, message: Vec<u8>) -> io::Result<Answers> {
        let mut stream: PieceStream = if node == self.link.own_node() {
            let (near, far) = tokio::io::duplex(256 * 1024);
            tokio::spawn(self.clone().serve_call(node, Box::new(far), MEMORY.clone()));
            Box::new(near)
        } else {
            let too_old = || {
                io::Error::new(
                    io::ErrorKind::Unsupported,
                    format!("the agent of node {} is too old for this", node.short()),
                )
            };
            Box::new(self.link.open_call(node).await.map_err(|error| {
                if error.kind() == io::ErrorKind::Unsupported { too_old() } else { error }
            })?)
        };
        write(&mut stream, &message).await?;
        Ok(Box::new(stream))
    }
}

impl AgentBackend {
    pub(super) async fn accept_calls(self) {
        let Some(mut incoming) = self.link.accept_calls() else { return };
        let mut open: Vec<(NodeId, Budget, JoinHandle<()>)> = Vec::new();
        while let Some((caller, stream)) = incoming.recv().await {
            open.retain(|(.., call)| !call.is_finished());
            let its_own = || open.iter().filter(|(from, ..)| *from == caller);
            let has_room = open.len() < CALLS_MAX && its_own().count() < PER_MEMBER_MAX;
            if has_room && self.membership.hearing.is_member(&caller) {
                let budget = its_own().next().map(|(_, budget, _)| budget.clone());
                let budget = budget.unwrap_or_else(|| MEMORY.part(PER_MEMBER_BYTES_MAX));
                let call = tokio::spawn(self.clone().serve_call(caller, Box::new(stream), budget.clone()));
                open.push((caller, budget, call));
            }
        }
    }

    /// Boxed, since answering a call may make another.
    fn serve_call(self, caller: NodeId, mut stream: PieceStream, budget: Budget) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut for_answer = budget.share();
            let mut for_call = budget.share();
            let read = timeout(MESSAGE_TIMEOUT, message::read(&mut stream, &mut for_call)).await;
            if let Ok(Ok((Call::Served { components }, _))) = read {
                return drop(tokio::spawn(self.tell_served(components, stream)));
            }
            let answered = async {
                let (call, bytes) = read??;
                let _turn = match call {
                    Call::Blobs { .. }
                    | Call::Copies
                    | Call::Copy { step: CopyStep::Begin | CopyStep::List | CopyStep::Get, .. } => {
                        READING.acquire().await.ok()
                    }
                    _ => None,
                };
                let last = self.answer(caller, call, bytes, &mut stream).await?;
                drop(for_call);
                for_answer.try_grow(last.len()).then_some(last).ok_or_else(message::no_room)
            };
            let last = answered.await.unwrap_or_else(|error| message::failure(&error));
            // The caller may have gone.
            let _ = write(&mut stream, &last).await;
            let _ = timeout(MESSAGE_TIMEOUT, stream.shutdown()).await;
        })
    }

    /// Returns the last message.
    async fn answer(
        &self,
        caller: NodeId,
        call: Call,
        bytes: Vec<u8>,
        stream: &mut PieceStream,
    ) -> io::Result<Vec<u8>> {
        let membership = Arc::clone(&self.membership);
        let own = self.link.own_node();
        match call {
            Call::Waiting if caller == own => answer(self.all_waiting().await, &[]),
            Call::Waiting => answer(membership.hearing.waiting(), &[]),
            Call::Heard { requests } => {
                tokio::task::spawn_blocking(move || membership.hearing.collect(requests)).await?;
                answer((), &[])
            }
            Call::Receivers => answer(self.notifier.receivers(), &[]),
            Call::Witness { step, items } => answer(self.notifier.witness(caller, step, &items), &[]),
            Call::Key { header, sealed } => {
                let granted = membership.keyring.grant(&caller, &header, sealed.as_deref());
                let granted = granted.ok_or_else(|| refusal("this key is not for both machines"))?;
                tracing::info!(
                    node = caller.short(),
                    "Passed a key on to a member that joined after its sealing."
                );
                answer(granted, &[])
            }
            Call::Report => answer(self.ask(Request::Report).await.ok_or_else(shutting_down)?, &[]),
            Call::Troubled { troubles } => {
                self.exchange.take_troubles(caller, troubles);
                answer((), &[])
            }
            Call::Troubles => answer(self.exchange.collected(own), &[]),
            Call::Past { component, period } => answer(
                self.ask(|answer| Request::Past(component, period, answer))
                    .await
                    .ok_or_else(shutting_down)?,
                &[],
            ),
            Call::Routes => answer(self.link.routes(), &[]),
            Call::State => answer(membership.view().copies, &[]),
            Call::Offer => answer(self.ask(Request::Offer).await.flatten(), &[]),
            Call::HasState { component } => answer(self.has_state(component).await?, &[]),
            Call::Placement => answer(self.ask(Request::Placement).await.ok_or_else(shutting_down)?, &[]),
            Call::Served { .. } => Err(io::Error::other("BUG: a watch has a task of its own")),
            Call::Platform => answer(platform::find().await, &[]),
            Call::Accepts { component, definition, platforms } => {
                let config = self.ask(Request::Config).await.ok_or_else(shutting_down)?;
                answer(platform::refusal(&config, &component, definition.as_deref(), &platforms).await, &[])
            }
            Call::Migration { migration, token, step } => {
                let book = move || {
                    let mut book = membership.migrations.lock().unwrap_or_else(PoisonError::into_inner);
                    book.answer((caller, token), migration, step)
                };
                answer(blocking(book).await?, &[])
            }
            Call::Challenge => answer(membership.challenges.issue(caller)?, &[]),
            Call::Permitted { permit } => {
                let (ExplainedPermit { permit, reason }, signers) =
                    membership.challenges.redeem(&permit, own, caller)?;
                let order = permit.order;
                self.check_permit(caller, &order, &signers).await?;
                if let Some(bundle) = membership.bundle() {
                    let operators = bundle.newest_policy().role(RoleName::Operator);
                    self.note_order(&order, &orders::name_signers(&signers, operators), &reason).await?;
                }
                tokio::select! {
                    withdrawn = self.until_withdrawn(caller, &order, &signers) => Err(withdrawn),
                    last = self.obey(order.clone(), stream) => last,
                }
            }
            Call::Direct { order } if caller == own => {
                self.note_order(&order, "a user of this machine's socket", "").await?;
                self.obey(order, stream).await
            }
            Call::AddHistory { records } if caller == own => {
                answer(self.ask(|done| Request::AddHistory(records, done)).await, &[])
            }
            Call::Direct { .. } | Call::AddHistory { .. } => {
                Err(refusal("this is only for the machine's own socket"))
            }
            Call::Blobs { digests } => {
                let backend = self.clone();
                answer(
                    (),
                    &blocking(move || fill_batch(&digests, |digest| backend.read_blob(digest))).await?.0,
                )
            }
            Call::Outcome { rollout } => answer(
                (),
                &codec::encode(
                    &self.ask(|answer| Request::Outcome(rollout, answer)).await.ok_or_else(shutting_down)?,
                ),
            ),
            Call::Copies => {
                blocking(move || {
                    answer(
                        membership.store.copies().into_iter().map(|copy| copy.signed).collect::<Vec<_>>(),
                        &[],
                    )
                })
                .await
            }
            Call::Copy { head, step } => {
                let copy = open_copy(head)?;
                let store = if matches!(step, CopyStep::List | CopyStep::Get) || caller == copy.head.owner {
                    membership.store.clone()
                } else if membership.awaits_state() {
                    fetching::incoming(&self.config().await?.data)
                } else {
                    return Err(refusal("only its owner may send a copy"));
                };
                answer((), &transfer::serve(&store, &copy, step, bytes).await?)
            }
        }
    }

    /// May list a machine more than once.
    async fn all_waiting(&self) -> Vec<Waiting> {
        let hearing = &self.membership.hearing;
        let mut others: std::collections::BTreeSet<NodeId> = self
            .link
            .connected()
            .into_iter()
            .chain(collectors(&self.membership.documents.subscribe()))
            .collect();
        others.retain(|node| *node != self.link.own_node() && hearing.is_member(node));
        let asked = join_all(
            others
                .into_iter()
                .map(|node| timeout(WAITING_TIMEOUT, self.call::<Vec<Waiting>>(node, Call::Waiting))),
        )
        .await;
        hearing.waiting().into_iter().chain(asked.into_iter().flatten().flatten().flatten()).collect()
    }

    async fn config(&self) -> io::Result<Box<Config>> {
        self.ask(Request::Config).await.ok_or_else(shutting_down)
    }

    /// An order may last for days, and the policy, the census and agent.toml may change meanwhile.
    async fn until_withdrawn(&self, caller: NodeId, order: &Order, signers: &Signers) -> io::Error {
        loop {
            tokio::time::sleep(CHECK_PERMIT_EVERY).await;
            if let Err(error) = self.check_permit(caller, order, signers).await {
                return io::Error::new(error.kind(), format!("the request is no longer allowed: {error}"));
            }
        }
    }

    async fn check_permit(&self, caller: NodeId, order: &Order, signers: &Signers) -> io::Result<()> {
        if caller != self.link.own_node() && !self.membership.hearing.is_member(&caller) {
            return Err(refusal("the agent that passes it on is not a member"));
        }
        let bundle = self.membership.bundle().ok_or_else(|| refusal("it is in no fleet yet"))?;
        let role = |name| bundle.newest_policy().role(name);
        let has_signed = |reader: &LogReader| match reader {
            LogReader::Operator => role(RoleName::Operator).keys.iter().any(|key| signers.include(key)),
            LogReader::Key(key) => signers.include(key),
        };
        match order {
            Order::Act { action: Action::Restore { .. }, .. } => {
                Err(refusal("state is restored only on its own machine"))
            }
            Order::Act { .. } | Order::Task { .. } | Order::Vacate { .. } | Order::Clean { .. }
                if signers.satisfy(role(RoleName::Operator)) =>
            {
                Ok(())
            }
            Order::Act { .. } | Order::Task { .. } | Order::Vacate { .. } | Order::Clean { .. } => {
                Err(refusal("it needs the signatures of the operator role"))
            }
            Order::Logs { .. }
            | Order::SearchLogs { .. }
            | Order::RedactedLogs { .. }
            | Order::LastLines { .. }
                if self.config().await?.log_readers.iter().any(has_signed) =>
            {
                Ok(())
            }
            Order::Logs { .. }
            | Order::SearchLogs { .. }
            | Order::RedactedLogs { .. }
            | Order::LastLines { .. } => {
                Err(refusal("`log_readers` in its agent.toml does not allow this key"))
            }
            Order::FetchCopy { .. }
                if signers.satisfy(role(RoleName::Enrol)) && self.membership.awaits_state() =>
            {
                Ok(())
            }
            Order::FetchCopy { head, .. }
                if signers.satisfy(role(RoleName::Operator))
                    && self.may_get_replica(&open_copy(head.clone())?).await =>
            {
                Ok(())
            }
            Order::FetchCopy { .. } => {
                Err(refusal("state goes only to a machine that replaces another, or is to get that replica"))
            }
        }
    }

    async fn obey(&self, order: Order, stream: &mut PieceStream) -> io::Result<Vec<u8>> {
        match order {
            Order::Logs { component, lines, follow } => {
                self.send_logs(component, &LogRequest::last(lines, follow), None, stream).await
            }
            Order::SearchLogs { component, request } => {
                self.send_logs(component, &request, None, stream).await
            }
            Order::Clean { request } => answer(self.clean(request).await.ok_or_else(shutting_down)?, &[]),
            Order::RedactedLogs { component, lines } => {
                let redactor = self.redactor(&component).await?;
                self.send_logs(component, &LogRequest::last(lines, false), Some(redactor), stream).await
            }
            Order::LastLines { component } => {
                let status = self.statuses.get(&component).ok_or_else(|| not_configured(&component))?;
                let lines = status.borrow().last_lines.clone();
                answer(lines, &[])
            }
            Order::Act { component, action } => self.obey_action(component, action).await,
            Order::Task { component, name } => self.obey_task(component, name, stream).await,
            Order::Vacate { component } => {
                match self.ask(|answer| Request::Vacate(component.clone(), answer)).await {
                    Some(true) => answer((), &[]),
                    _ => Err(not_configured(&component)),
                }
            }
            Order::FetchCopy { head, holders, secret } => {
                answer(self.fetch_copy(&open_copy(head)?, &holders, &secret).await?, &[])
            }
        }
    }

    async fn send_logs(
        &self,
        component: ComponentName,
        request: &LogRequest,
        mut redactor: Option<Redactor>,
        stream: &mut PieceStream,
    ) -> io::Result<Vec<u8>> {
        let sources = self.log_sources(component.clone()).await.ok_or_else(|| not_configured(&component))?;
        let mut batches = logs::read(sources, request);
        let mut is_past = true;
        loop {
            // Reading ends when the caller has gone.
            let batch = tokio::select! { batch = batches.next() => batch, _ = stream.read_u8() => None };
            let Some(mut batch) = batch.transpose()? else { return answer((), &[]) };
            if let Some(redactor) = &mut redactor {
                batch.iter_mut().for_each(|line| line.text = redactor.line(&line.text));
            }
            for lines in batch.chunks(LINES_PER_MESSAGE) {
                write(stream, &answer(lines, &[])?).await?;
            }
            if std::mem::take(&mut is_past) {
                write(stream, &answer([(); 0], &[])?).await?;
            }
        }
    }

    /// Knows the secrets that this machine gives the component.
    async fn redactor(&self, name: &ComponentName) -> io::Result<Redactor> {
        let found = self.ask(|answer| Request::Component(name.clone(), answer)).await.flatten();
        let (component, _) = found.ok_or_else(|| not_configured(name))?;
        blocking(move || {
            let mut redactor = Redactor::default();
            component.environment.iter().for_each(|(name, value)| redactor.add_variable(name, value));
            for bytes in
                component.secrets.values().filter_map(|path| read_bounded(path, SECRET_BYTES_MAX).ok())
            {
                redactor.add_secret(&String::from_utf8_lossy(&bytes));
            }
            Ok(redactor)
        })
        .await
    }

    /// Whether the copy is of a replica with state, and nothing of that component runs here.
    async fn may_get_replica(&self, copy: &StateCopy) -> bool {
        let name = &copy.head.component;
        let groups = self.ask(Request::Placement).await.unwrap_or_default().groups;
        groups.iter().any(|one| {
            one.component == *name && one.fixed.iter().flatten().any(|node| *node == copy.head.owner)
        }) && self.ask(Request::Offer).await.flatten().is_some_and(|offer| !offer.runs.contains(name))
    }

    async fn fetch_copy(&self, copy: &StateCopy, holders: &[NodeId], secret: &[u8]) -> io::Result<u64> {
        let _alone = self.membership.fetching.lock().await;
        let name = &copy.head.component;
        let config = self.config().await?;
        let secret = unseal(secret, &self.membership.identity)
            .ok_or_else(|| refusal("the secret is for another machine"))?;
        let has_task = self.statuses.get(name).is_some();
        let moves_here = self.may_get_replica(copy).await;
        let component =
            config.component(name).filter(|_| has_task || moves_here).ok_or_else(|| not_configured(name))?;
        let allowed = component.allowed_paths().to_vec();
        let snapshot =
            fetching::fetch(self, &config.data, copy, holders, Cipher::new(&secret), allowed).await?;
        if self.is_drill || !(moves_here || self.membership.awaits_state()) {
            return Ok(snapshot);
        }
        if has_task {
            let restored = self.act(name.clone(), Action::Restore { snapshot }).await;
            restored.ok_or_else(shutting_down)?.map_err(io::Error::other)?;
        } else {
            let snapshots = Snapshots::new(&config.data, name.as_str());
            blocking(move || snapshots.restore(snapshot).map_err(io::Error::other)).await?;
        }
        Ok(snapshot)
    }

    fn read_blob(&self, digest: &Digest) -> io::Result<Vec<u8>> {
        let is_small = self.store.bytes(digest).is_some_and(|bytes| bytes < message::PART_MAX as u64);
        let found = self
            .slots
            .read_chunk(digest)
            .or_else(|| is_small.then(|| self.store.read(digest).ok()?)?)
            .or_else(|| self.slots.read_index(digest));
        found.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "it does not have the files"))
    }
}

pub(super) async fn write(stream: &mut PieceStream, message: &[u8]) -> io::Result<()> {
    timeout(MESSAGE_TIMEOUT, async {
        stream.write_all(message).await?;
        stream.flush().await
    })
    .await?
}

fn open_copy(head: Signed) -> io::Result<StateCopy> {
    StateCopy::open(head).ok_or_else(|| refusal("the copy is not signed by its owner"))
}

fn not_configured(component: &ComponentName) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("that machine does not have {component}"))
}
