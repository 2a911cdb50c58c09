//! An operator's signed commands to this machine's components. Each is in the history before it takes effect.

use std::io;

use groundswell_api::calls::message::{answer, refusal};
use groundswell_api::calls::permit::Order;
use groundswell_api::components::{Action, ActionError};
use groundswell_components::jobs::{OneOff, OneOffError};
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_protocol::trust::policy::Role;
use groundswell_release::signed::Signers;
use tokio::sync::mpsc;

use super::backend::{AgentBackend, Request, shutting_down};
use super::calls::write;
use crate::control::Backend;

const LINES_QUEUED: usize = 256;

/// For an order that changes something: its component, and what it asks for.
fn describe(order: &Order) -> Option<(&ComponentName, String)> {
    match order {
        Order::Task { component, name } => Some((component, format!("the task {}", to_note(name)))),
        Order::Vacate { component } => Some((component, "its replica to move".to_owned())),
        Order::Act { component, action } => Some((
            component,
            match action {
                Action::Start => "a start".to_owned(),
                Action::Stop => "a stop".to_owned(),
                Action::Restart => "a restart".to_owned(),
                Action::Scale { instances } => format!("{instances} instances"),
                Action::ScaleAuto => "scaling by its load".to_owned(),
                Action::Snapshot => "a snapshot".to_owned(),
                Action::Restore { snapshot } => format!("the state of snapshot {snapshot}"),
            },
        )),
        _ => None,
    }
}

pub(super) fn name_signers(signers: &Signers, role: &Role) -> String {
    let keys: Vec<String> =
        role.keys.iter().filter(|key| signers.include(key)).map(PublicKey::short).collect();
    format!("operator {}", keys.join(" and "))
}

impl AgentBackend {
    pub(super) async fn note_order(&self, order: &Order, who: &str) -> io::Result<()> {
        let Some((component, what)) = describe(order) else { return Ok(()) };
        let what = format!("{who} asked for {what}");
        self.ask(|done| Request::Note(component.clone(), what, done)).await.ok_or_else(shutting_down)
    }

    pub(super) async fn obey_action(&self, component: ComponentName, action: Action) -> io::Result<Vec<u8>> {
        match self.act(component, action).await.ok_or_else(shutting_down)? {
            Ok(outcome) => answer(outcome, &[]),
            Err(ActionError::NotFound(why)) => Err(io::Error::new(io::ErrorKind::NotFound, why)),
            Err(ActionError::Refused(why)) => Err(refusal(why)),
            Err(ActionError::Failed(why)) => Err(io::Error::other(why)),
        }
    }

    /// The task goes on if its output cannot be sent.
    pub(super) async fn obey_task(
        &self,
        component: ComponentName,
        name: String,
        stream: &mut PieceStream,
    ) -> io::Result<Vec<u8>> {
        let (output, mut lines) = mpsc::channel(LINES_QUEUED);
        let running = self.ask(|answer| Request::Run(component, OneOff::Task { name, output }, answer));
        let sending = async move {
            while let Some(line) = lines.recv().await {
                write(stream, &answer(line, &[])?).await?;
            }
            io::Result::Ok(())
        };
        let (ran, sent) = tokio::join!(running, sending);
        sent?;
        match ran.ok_or_else(shutting_down)? {
            Ok(()) => answer((), &[]),
            Err(OneOffError::NotStarted(why)) => Err(refusal(why)),
            Err(OneOffError::Failed(why)) => Err(io::Error::other(why)),
        }
    }
}
