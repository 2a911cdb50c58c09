//! Follows the state of one unit by systemd's signals.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::Arc;

use tokio::sync::mpsc;
use zbus::{Message, Variant};

use super::connection::{Connection, Inbox};
use super::manager::{CallError, Manager, PROPERTIES, check_reply};

/// systemd announces a change for the unit's type first, and for this interface last.
const UNIT_INTERFACE: &str = "org.freedesktop.systemd1.Unit";

type Properties<'a> = HashMap<&'a str, Variant<'a>>;

/// Properties of a unit: org.freedesktop.systemd1(5).
#[derive(Clone, Debug, Default)]
pub(super) struct UnitState {
    pub(super) id: String,
    pub(super) load: String,
    pub(super) active: String,
    pub(super) sub: String,
    pub(super) result: String,
    pub(super) has_job: bool,
    pub(super) needs_reload: bool,
    /// Differs for each run. Empty before the first.
    pub(super) invocation: Vec<u8>,
    pub(super) pid: u32,
    pub(super) restarts: u32,
    /// `si_code` of the main process, as in waitid(2), or 0.
    pub(super) exit_code: i32,
    pub(super) exit_status: i32,
    pub(super) changed_unix_us: u64,
    /// This state answers the latest [`UnitWatch::request_state`]. Signals also show states that a unit only passes
    /// through.
    pub(super) is_confirmed: bool,
}

impl UnitState {
    pub(super) fn is_up(&self) -> bool {
        matches!(self.active.as_str(), "active" | "reloading" | "refreshing")
    }

    pub(super) fn is_down(&self) -> bool {
        matches!(self.active.as_str(), "inactive" | "failed")
    }

    pub(super) fn awaits_restart(&self) -> bool {
        self.sub.contains("auto-restart")
    }

    /// It is down, and nothing is going to start it.
    pub(super) fn is_at_rest(&self) -> bool {
        self.is_down() && !self.has_job && !self.awaits_restart()
    }

    /// Returns whether the last run has failed. The result is empty for units that have none, such as targets.
    pub(super) fn has_failed(&self) -> bool {
        !matches!(self.result.as_str(), "success" | "")
    }

    fn update(&mut self, properties: Properties<'_>) {
        for property in properties {
            match property {
                ("Id", Variant::Str(text)) => self.id = text.to_string(),
                ("LoadState", Variant::Str(text)) => self.load = text.to_string(),
                ("ActiveState", Variant::Str(text)) => self.active = text.to_string(),
                ("SubState", Variant::Str(text)) => self.sub = text.to_string(),
                ("Result", Variant::Str(text)) => self.result = text.to_string(),
                ("Job", Variant::Structure(job)) => {
                    self.has_job = job.fields().first() != Some(&Variant::U32(0));
                }
                ("NeedDaemonReload", Variant::Bool(needs)) => self.needs_reload = needs,
                ("InvocationID", id) => self.invocation = id.try_into().unwrap_or_default(),
                ("MainPID", Variant::U32(pid)) => self.pid = pid,
                ("NRestarts", Variant::U32(count)) => self.restarts = count,
                ("ExecMainCode", Variant::I32(code)) => self.exit_code = code,
                ("ExecMainStatus", Variant::I32(status)) => self.exit_status = status,
                ("StateChangeTimestamp", Variant::U64(time)) => self.changed_unix_us = time,
                _ => {}
            }
        }
    }
}

/// Delivers the successive states of one unit, and reconnects when needed.
pub(super) struct UnitWatch {
    manager: Arc<Manager>,
    path: String,
    subscription: Option<Subscription>,
    state: UnitState,
    /// The connection was lost at some time, so states may have been missed.
    pub(super) may_have_missed_states: bool,
}

/// The unit's signals on one connection.
struct Subscription {
    connection: Arc<Connection>,
    inbox: Inbox,
    messages: mpsc::UnboundedReceiver<Option<Message>>,
    /// The serial number of the latest request for the state, until it is answered.
    pending_request: Option<NonZeroU32>,
}

impl Subscription {
    async fn open(manager: &Manager, path: &str) -> Result<Self, CallError> {
        let connection = manager.connection().await?;
        let (inbox, messages) = mpsc::unbounded_channel();
        connection.subscribe(path, &inbox);
        Ok(Self { connection, inbox, messages, pending_request: None })
    }
}

impl UnitWatch {
    pub(super) async fn open(manager: &Arc<Manager>, unit: &str) -> Result<Self, CallError> {
        let path = manager.load(unit).await?;
        let subscription = Some(Subscription::open(manager, &path).await?);
        Ok(Self {
            manager: Arc::clone(manager),
            path,
            subscription,
            state: UnitState::default(),
            may_have_missed_states: false,
        })
    }

    /// Makes [`Self::next`] return the present state, confirmed, after all earlier ones.
    pub(super) fn request_state(&mut self) -> Result<(), CallError> {
        if let Some(subscription) = &mut self.subscription {
            let call =
                Message::method_call(self.path.as_str(), "GetAll").interface(PROPERTIES).build(&("",))?;
            subscription.pending_request = Some(call.primary_header().serial_num());
            subscription.connection.send(call, &subscription.inbox);
        }
        Ok(())
    }

    pub(super) fn awaits_answer(&self) -> bool {
        self.subscription.as_ref().is_some_and(|subscription| subscription.pending_request.is_some())
    }

    /// Waits for the unit's next state. Cancel-safe.
    pub(super) async fn next(&mut self) -> Result<UnitState, CallError> {
        loop {
            let Some(subscription) = &mut self.subscription else {
                self.subscription = Some(Subscription::open(&self.manager, &self.path).await?);
                self.request_state()?;
                continue;
            };
            let Some(message) = subscription.messages.recv().await.flatten() else {
                self.subscription = None;
                self.may_have_missed_states = true;
                continue;
            };

            let reply_serial = message.header().reply_serial();
            let body = check_reply(message)?.body();
            self.state.is_confirmed =
                subscription.pending_request.take_if(|serial| Some(*serial) == reply_serial).is_some();
            if reply_serial.is_some() {
                self.state.update(body.deserialize()?);
                return Ok(self.state.clone());
            }

            // Any other message is the signal `PropertiesChanged`.
            let (interface, changed, _): (&str, Properties<'_>, Vec<&str>) = body.deserialize()?;
            self.state.update(changed);
            if interface == UNIT_INTERFACE {
                return Ok(self.state.clone());
            }
        }
    }

    /// Asks systemd for the unit's present state.
    pub(super) async fn current(&mut self) -> Result<UnitState, CallError> {
        self.until(|_| true).await
    }

    /// Waits for a present or future state that is `wanted`. That function also sees the earlier states that were
    /// queued.
    pub(super) async fn until(
        &mut self,
        mut wanted: impl FnMut(&UnitState) -> bool,
    ) -> Result<UnitState, CallError> {
        self.request_state()?;
        let mut is_current = false;
        loop {
            let state = self.next().await?;
            is_current |= state.is_confirmed;
            if wanted(&state) && is_current {
                return Ok(state);
            }
        }
    }

    /// Waits until systemd has no start or stop pending for the unit.
    pub(super) async fn job_done(&mut self) -> Result<UnitState, CallError> {
        self.until(|state| !state.has_job).await
    }
}
