//! Operators' commands to this machine: who may give them, and carrying them out.
//!
//! An order comes from the machine's own socket, or from any member in a signed permit. One that changes something is in
//! the history before it takes effect (`notes`). Those that ask for a program's output are answered by `output`.

mod notes;
mod output;
#[cfg(test)]
mod tests;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::Call;
use groundswell_api::calls::message::{self, refusal};
use groundswell_api::calls::permit::{Challenges, Order};
use groundswell_api::components::{Action, ActionError};
use groundswell_api::logs::LogRequest;
use groundswell_api::output::without_output;
use groundswell_api::takeover::{Project, Survey};
use groundswell_components::status::Statuses;
use groundswell_components::takeover;
use groundswell_config::KeyHolder;
use groundswell_http::budget::Budget;
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::signed::{Signed, Signers};
use groundswell_secrets::redact::Redactor;

pub(crate) use self::output::log_sources;
use crate::components::not_configured;
use crate::copies::{Copies, open_copy};
use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;
use crate::standing::Standing;

/// How soon a call ends once its permit would no longer be accepted.
const CHECK_PERMIT_EVERY: Duration = Duration::from_millis(500);
/// A larger message that passes through is not searched for a permit.
const PERMIT_BYTES_MAX: usize = 16 << 10;

/// Who gets the answer to an order.
#[derive(Clone, Copy)]
enum Recipient<'a> {
    /// A user of this machine's socket, who may read all output.
    Local,
    /// These keys have signed an order for this component.
    Remote(&'a Signers, Option<&'a ComponentName>),
}

pub(crate) struct Orders {
    challenges: Challenges,
    data: PathBuf,
    statuses: Statuses,
    membership: Arc<Membership>,
    copies: Arc<Copies>,
    mailbox: Mailbox,
}

impl Orders {
    pub(crate) fn new(
        data: PathBuf,
        statuses: Statuses,
        membership: Arc<Membership>,
        copies: Arc<Copies>,
        mailbox: Mailbox,
    ) -> Self {
        Self { challenges: Challenges::default(), data, statuses, membership, copies, mailbox }
    }

    /// Issues the challenge for one permit from `caller`.
    pub(crate) fn challenge(&self, caller: NodeId) -> io::Result<Digest> {
        self.challenges.issue(caller)
    }

    /// Carries out the order in a permit, for as long as its signers may give it. Returns the last answer, and writes
    /// earlier ones to `stream`.
    pub(crate) async fn obey_permit(
        &self,
        caller: NodeId,
        permit: &Signed,
        stream: &mut PieceStream,
    ) -> io::Result<Vec<u8>> {
        let (explained, signers) = self.challenges.redeem(permit, self.own_node(), caller)?;
        let order = explained.permit.order;
        self.authorise(caller, &order, &signers).await?;

        if let Some(bundle) = self.membership.bundle() {
            let who = notes::name_signers(&signers, bundle.newest_policy());
            self.record(&order, &who, &explained.reason).await?;
        }
        let recipient = if caller == self.own_node() {
            Recipient::Local
        } else {
            Recipient::Remote(&signers, order.component())
        };
        tokio::select! {
            withdrawn = self.until_withdrawn(caller, &order, &signers) => Err(withdrawn),
            last_answer = self.obey(order.clone(), recipient, stream) => last_answer,
        }
    }

    /// Carries out an order from this machine's own socket, which needs no permit.
    pub(crate) async fn obey_local(&self, order: Order, stream: &mut PieceStream) -> io::Result<Vec<u8>> {
        if matches!(
            order,
            Order::Tar { .. }
                | Order::Restore { .. }
                | Order::FetchPoint { .. }
                | Order::Replay { .. }
                | Order::ExpectCopy { .. }
                | Order::OfferCopy { .. }
                | Order::UseStandbyCopy { .. }
                | Order::UnpackStandbyCopy { .. }
        ) {
            return Err(refusal("state is imported and exported only with a key"));
        }
        self.record(&order, "a user of this machine's socket", "").await?;
        self.obey(order, Recipient::Local, stream).await
    }

    /// Records a call to another machine if it is an order, since people read the history of the agent that they talk
    /// to.
    pub(crate) async fn record_forwarded(&self, node: NodeId, mut call: &[u8]) {
        if node == self.own_node() || call.len() > PERMIT_BYTES_MAX {
            return;
        }
        let mut memory = Budget::new(message::SMALL, message::SMALL).share();
        let Ok((Call::Permitted { permit }, _)) = message::read(&mut call, &mut memory).await else { return };
        let Some(bundle) = self.membership.bundle() else { return };
        if let Some(entry) = notes::forwarded(&permit, &bundle) {
            self.mailbox.tell(Request::Record(Box::new(entry))).await;
        }
    }

    /// Says what an order to take the project over would find.
    pub(crate) async fn survey(&self, project: &Project) -> io::Result<Survey> {
        takeover::survey(&self.data, &self.statuses, project).await
    }

    fn own_node(&self) -> NodeId {
        self.membership.identity.public()
    }

    async fn record(&self, order: &Order, who: &str, reason: &str) -> io::Result<()> {
        let Some(note) = notes::describe(order, who, reason) else { return Ok(()) };
        self.mailbox.ask(|done| Request::Note(note.component, note.what, done)).await
    }

    /// Refuses an order that these signers may not give now.
    async fn authorise(&self, caller: NodeId, order: &Order, signers: &Signers) -> io::Result<()> {
        if caller != self.own_node() && !self.membership.hearing.is_member(&caller) {
            return Err(refusal("the agent that passes it on is not a member"));
        }
        let bundle = self.membership.bundle().ok_or_else(|| refusal("it is in no fleet yet"))?;
        let policy = bundle.newest_policy();
        let operators = policy.role(RoleName::Operator);
        let standing = Standing::of(signers, &bundle, self.own_node(), order.component());
        let refuse = |why: &str| Err(refusal(standing.objection.as_deref().unwrap_or(why).to_owned()));

        match order {
            Order::Act { action: Action::Restore { .. }, .. } => {
                Err(refusal("state is restored only on its own machine"))
            }
            Order::Act { .. }
            | Order::Task { .. }
            | Order::Vacate { .. }
            | Order::UseStandbyCopy { .. }
            | Order::UnpackStandbyCopy { .. }
            | Order::Clean { .. } => {
                if standing.are_operators(policy) {
                    return Ok(());
                }
                refuse("it needs the signatures of the operator role")
            }
            Order::TakeOver { .. }
            | Order::KeepKeys { .. }
            | Order::Restore { .. }
            | Order::FetchPoint { .. }
            | Order::Replay { .. }
            | Order::ExpectCopy { .. }
            | Order::OfferCopy { .. } => {
                if signers.satisfy(policy.role(RoleName::Enrol)) {
                    return Ok(());
                }
                Err(refusal("it needs the signatures of the enrol role"))
            }
            Order::Logs { .. }
            | Order::SearchLogs { .. }
            | Order::RedactedLogs { .. }
            | Order::TaskLines { .. }
            | Order::LastLines { .. } => {
                if self.is_log_reader(signers, order.component()).await? {
                    return Ok(());
                }
                refuse("`log_readers` in its agent.toml does not allow this key")
            }
            Order::Tar { order } => self.copies.authorise_tar(order.step, signers, policy),
            Order::FetchCopy { head, .. } => {
                if signers.satisfy(policy.role(RoleName::Enrol)) && self.membership.awaits_state() {
                    return Ok(());
                }
                if signers.satisfy(operators) && self.copies.may_get_replica(&open_copy(head.clone())?).await
                {
                    return Ok(());
                }
                Err(refusal("state goes only to a machine that replaces another, or is to get that replica"))
            }
        }
    }

    async fn is_log_reader(&self, signers: &Signers, component: Option<&ComponentName>) -> io::Result<bool> {
        let config = self.mailbox.ask(Request::Config).await?;
        let Some(bundle) = self.membership.bundle() else { return Ok(false) };
        let standing = Standing::of(signers, &bundle, self.own_node(), component);
        let has_signed = |reader: &KeyHolder| match reader {
            KeyHolder::Operator => standing.operator_count(bundle.newest_policy()) > 0,
            KeyHolder::Key(key) => standing.keys.contains(key),
        };
        Ok(config.log_readers.iter().any(has_signed))
    }

    async fn may_read_output(&self, recipient: Recipient<'_>) -> bool {
        match recipient {
            Recipient::Local => true,
            Recipient::Remote(signers, component) => {
                self.is_log_reader(signers, component).await.unwrap_or(false)
            }
        }
    }

    /// Returns once the order is no longer allowed. It may last for days, and the policy, the census and agent.toml may
    /// change meanwhile.
    async fn until_withdrawn(&self, caller: NodeId, order: &Order, signers: &Signers) -> io::Error {
        loop {
            tokio::time::sleep(CHECK_PERMIT_EVERY).await;
            if let Err(error) = self.authorise(caller, order, signers).await {
                return io::Error::new(error.kind(), format!("the request is no longer allowed: {error}"));
            }
        }
    }

    async fn obey(
        &self,
        order: Order,
        recipient: Recipient<'_>,
        stream: &mut PieceStream,
    ) -> io::Result<Vec<u8>> {
        match order {
            Order::Logs { component, lines, follow } => {
                self.send_logs(&component, &LogRequest::last(lines, follow), None, stream).await
            }
            Order::SearchLogs { component, request } => {
                self.send_logs(&component, &request, None, stream).await
            }
            Order::RedactedLogs { component, lines } => {
                let redactor = output::redactor(&self.mailbox, &component).await?;
                self.send_logs(&component, &LogRequest::last(lines, false), Some(redactor), stream).await
            }
            Order::LastLines { component } => {
                let status = self.statuses.get(&component).ok_or_else(|| not_configured(&component))?;
                let lines = status.borrow().last_lines.clone();
                message::answer(lines, &[])
            }
            Order::TaskLines { component, name } => {
                let status = self.statuses.get(&component).ok_or_else(|| not_configured(&component))?;
                let lines = status.borrow().task_lines.get(&name).cloned().unwrap_or_default();
                message::answer(lines, &[])
            }
            Order::Act { component, action: Action::StartAsIs }
                if self.statuses.get(&component).is_none() =>
            {
                message::answer(self.copies.accept_before_first_release(&component).await?, &[])
            }
            Order::Restore { component, point } => {
                message::answer(self.copies.restore(&component, point).await?, &[])
            }
            Order::FetchPoint { component, point } => {
                message::answer(self.copies.fetch_intact(&component, point).await?, &[])
            }
            Order::Replay { component, snapshot, replay } => {
                message::answer(self.copies.replay(&component, snapshot, replay).await?, &[])
            }
            Order::UseStandbyCopy { component, unix_ms } => {
                message::answer(self.copies.use_standby_copy(&component, unix_ms).await?, &[])
            }
            Order::UnpackStandbyCopy { component } => {
                self.copies.unpack_standby_copy(&component).await?;
                message::answer((), &[])
            }
            Order::OfferCopy { component, snapshot } => {
                message::answer(self.copies.offer(component, snapshot).await?, &[])
            }
            Order::ExpectCopy { head } => {
                self.copies.expect(Some(open_copy(head)?.signed));
                message::answer((), &[])
            }
            Order::Act { component, action } => self.act(component, action, recipient).await,
            Order::Task { component, name } => {
                let may_read = || self.may_read_output(recipient);
                output::run_task(&self.mailbox, component, name, may_read, stream).await?;
                message::answer((), &[])
            }
            Order::Vacate { component } => {
                let had_replica = self.mailbox.ask(|answer| Request::Vacate(component.clone(), answer)).await;
                if !had_replica.unwrap_or(false) {
                    return Err(not_configured(&component));
                }
                message::answer((), &[])
            }
            Order::TakeOver { project, decision } => {
                takeover::decide(self.data.clone(), self.statuses.clone(), project, decision).await?;
                message::answer((), &[])
            }
            Order::KeepKeys { keys } => {
                let keyring = Arc::clone(&self.membership.keyring);
                tokio::task::spawn_blocking(move || keyring.keep(&keys)).await??;
                message::answer((), &[])
            }
            Order::Clean { request } => {
                let report = self.mailbox.ask(|answer| Request::Clean(request, answer)).await?;
                message::answer(report, &[])
            }
            Order::Tar { order } => self.copies.obey_tar(&order).await,
            Order::FetchCopy { head, holders, secret } => {
                let snapshot = self.copies.fetch(&open_copy(head)?, &holders, &secret).await?;
                message::answer(snapshot, &[])
            }
        }
    }

    async fn act(
        &self,
        component: ComponentName,
        action: Action,
        recipient: Recipient<'_>,
    ) -> io::Result<Vec<u8>> {
        let mut result = self.mailbox.ask(|answer| Request::Act(component, action, answer)).await?;
        if !self.may_read_output(recipient).await {
            // A success may quote output too, if it tells of a failure that is tried again.
            let text = match &mut result {
                Ok(outcome) => &mut outcome.what,
                Err(ActionError::NotFound(why) | ActionError::Refused(why) | ActionError::Failed(why)) => why,
            };
            *text = without_output(text);
        }
        match result {
            Ok(outcome) => message::answer(outcome, &[]),
            Err(ActionError::NotFound(why)) => Err(io::Error::new(io::ErrorKind::NotFound, why)),
            Err(ActionError::Refused(why)) => Err(refusal(why)),
            Err(ActionError::Failed(why)) => Err(io::Error::other(why)),
        }
    }

    async fn send_logs(
        &self,
        component: &ComponentName,
        request: &LogRequest,
        redactor: Option<Redactor>,
        stream: &mut PieceStream,
    ) -> io::Result<Vec<u8>> {
        let Some(sources) = log_sources(&self.mailbox, &self.data, component).await else {
            return Err(not_configured(component));
        };
        // Keys are judged by the machine's new environment at once, but the former one's programs take a while to stop.
        if let Some(former) = &sources.environment
            && self.membership.enrolment().is_some_and(|own| own.ring != *former)
        {
            return Err(refusal(format!(
                "{component} is still leaving the environment {former} there: try again soon"
            )));
        }
        output::send_logs(sources, request, redactor, stream).await?;
        message::answer((), &[])
    }
}
