//! Calls to systemd. All components share one connection, which is opened again after `systemctl daemon-reexec`.

use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use serde::Serialize;
use tokio::runtime::{Handle, Id};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};
use zbus::message::{Message, Type};
use zbus::{DynamicType, OwnedObjectPath, Variant};

use super::connection::{Connection, PRIVATE_SOCKET};
use crate::service::ServiceError;

pub(super) const PROPERTIES: &str = "org.freedesktop.DBus.Properties";
const PATH: &str = "/org/freedesktop/systemd1";
const INTERFACE: &str = "org.freedesktop.systemd1.Manager";
/// As in systemd's own clients.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, thiserror::Error)]
pub(super) enum CallError {
    #[error("systemd does not answer at {PRIVATE_SOCKET}: {0}; check `systemctl status`")]
    Unreachable(String),
    #[error("systemd refused: {message}")]
    Refused { name: String, message: String },
    #[error("a message to or from systemd is malformed: {0}")]
    Malformed(#[from] zbus::Error),
}

impl CallError {
    /// Whether systemd refused with this error, such as `NoSuchUnit`.
    pub(super) fn is(&self, error: &str) -> bool {
        matches!(self, Self::Refused { name, .. } if name.rsplit('.').next() == Some(error))
    }
}

impl From<CallError> for ServiceError {
    fn from(error: CallError) -> Self {
        Self::Machine { what: error.to_string() }
    }
}

/// A client of systemd's manager interface: org.freedesktop.systemd1(5).
#[derive(Debug, Default)]
pub(super) struct Manager {
    connection: tokio::sync::Mutex<Option<Arc<Connection>>>,
}

impl Manager {
    /// Returns this tokio runtime's manager. Each has its own, since a connection ends with the runtime that opened it.
    pub(super) fn shared() -> Arc<Self> {
        static MANAGERS: Mutex<Vec<(Id, Weak<Manager>)>> = Mutex::new(Vec::new());
        let runtime = Handle::current().id();
        let mut managers = MANAGERS.lock().unwrap_or_else(PoisonError::into_inner);
        managers.retain(|(_, manager)| manager.strong_count() > 0);
        let known =
            managers.iter().filter(|(id, _)| *id == runtime).find_map(|(_, manager)| manager.upgrade());
        known.unwrap_or_else(|| {
            let manager = Arc::default();
            managers.push((runtime, Arc::downgrade(&manager)));
            manager
        })
    }

    /// Returns the open connection, or tries to connect for up to [`CALL_TIMEOUT`].
    pub(super) async fn connection(&self) -> Result<Arc<Connection>, CallError> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let mut current = self.connection.lock().await;
        if let Some(open) = current.as_ref().filter(|connection| connection.is_open()) {
            return Ok(Arc::clone(open));
        }
        loop {
            match timeout_at(deadline, Connection::open()).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(connection) => return Ok(Arc::clone(current.insert(Arc::new(connection)))),
                Err(error) if Instant::now() >= deadline => {
                    return Err(CallError::Unreachable(error.to_string()));
                }
                Err(_) => sleep(RECONNECT_PAUSE).await,
            }
        }
    }

    /// Calls a method of the manager, and returns its reply. Repeats the call if the connection ends before the reply.
    pub(super) async fn call<B: Serialize + DynamicType>(
        &self,
        method: &str,
        arguments: &B,
    ) -> Result<Message, CallError> {
        self.send(Message::method_call(PATH, method).interface(INTERFACE).build(arguments)?).await
    }

    async fn send(&self, call: Message) -> Result<Message, CallError> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        let (inbox, mut replies) = mpsc::unbounded_channel();
        while Instant::now() < deadline {
            self.connection().await?.send(call.clone(), &inbox);
            if let Ok(Some(Some(reply))) = timeout_at(deadline, replies.recv()).await {
                return check_reply(reply);
            }
        }
        Err(CallError::Unreachable(format!("no reply within {CALL_TIMEOUT:?}")))
    }

    /// Queues a job, such as `StartUnit`, and does not wait for it.
    pub(super) async fn queue(&self, job: &str, unit: &str) -> Result<(), CallError> {
        self.call(job, &(unit, "replace")).await.map(drop)
    }

    /// Signals all processes of a unit, if it has any.
    pub(super) async fn kill(&self, unit: &str, signal: rustix::process::Signal) {
        if let Err(error) = self.call("KillUnit", &(unit, "all", signal.as_raw())).await {
            tracing::debug!(unit, %error, "no signal was sent");
        }
    }

    /// Clears a unit's failure and its count of restarts, if it is loaded.
    pub(super) async fn reset(&self, unit: &str) {
        let _ = self.call("ResetFailedUnit", &(unit,)).await;
    }

    pub(super) async fn is_loaded(&self, unit: &str) -> Result<bool, CallError> {
        match self.call("GetUnit", &(unit,)).await {
            Err(error) if error.is("NoSuchUnit") => Ok(false),
            reply => reply.map(|_| true),
        }
    }

    /// Loads a unit, and returns the object path of its main name.
    pub(super) async fn load(&self, unit: &str) -> Result<String, CallError> {
        let reply = self.call("LoadUnit", &(unit,)).await?;
        Ok(reply.body().deserialize::<OwnedObjectPath>()?.as_str().to_owned())
    }

    /// Returns systemd's version, such as 257, or 0 if it cannot be told.
    pub(super) async fn version(&self) -> Result<u32, CallError> {
        Ok(super::version::parse(&self.text_property("Version").await?).unwrap_or(0))
    }

    /// Reads a property of the manager. One that is not text counts as empty.
    pub(super) async fn text_property(&self, name: &str) -> Result<String, CallError> {
        let call = Message::method_call(PATH, "Get").interface(PROPERTIES).build(&(INTERFACE, name))?;
        let body = self.send(call).await?.body();
        let Variant::Str(text) = body.deserialize()? else { return Ok(String::new()) };
        Ok(text.as_str().to_owned())
    }
}

/// Turns an error reply into [`CallError::Refused`].
pub(super) fn check_reply(reply: Message) -> Result<Message, CallError> {
    if reply.message_type() != Type::Error {
        return Ok(reply);
    }
    let name = reply.header().error_name().map(ToString::to_string).unwrap_or_default();
    Err(CallError::Refused { message: reply.body().deserialize().unwrap_or_else(|_| name.clone()), name })
}
