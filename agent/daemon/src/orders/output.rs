//! Streams a program's output to the caller of an order: a component's logs, or the lines of a task.

use std::io;
use std::path::Path;

use futures::StreamExt as _;
use groundswell_api::calls::message::{self, refusal};
use groundswell_api::logs::LogRequest;
use groundswell_components::jobs::{OneOff, OneOffError};
use groundswell_components::logs::{self, LogSources};
use groundswell_network::transfer::PieceStream;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::read_bounded;
use groundswell_secrets::mask::SECRET_BYTES_MAX;
use groundswell_secrets::redact::Redactor;
use groundswell_storage::blocking;
use tokio::io::AsyncReadExt as _;
use tokio::sync::mpsc;

use crate::components::not_configured;
use crate::mailbox::{Mailbox, Request};
use crate::peers::write_message;

/// Logs are sent in messages of this many lines, so that a slow reader does not hold a second copy of all.
const LINES_PER_MESSAGE: usize = 256;
/// How many lines of a task may wait to be sent.
const LINES_QUEUED: usize = 256;
/// Stands in the place of a task's lines.
pub(super) const WITHHELD: &str =
    "(its output is not shown: `log_readers` in the machine's agent.toml does not allow this key)";

/// Finds where a component's logs are. Returns `None` if this machine does not have it.
pub(crate) async fn log_sources(
    mailbox: &Mailbox,
    data: &Path,
    component: &ComponentName,
) -> Option<LogSources> {
    let (config, view) = mailbox.ask(|answer| Request::Component(component.clone(), answer)).await.ok()??;
    let data = data.to_owned();
    tokio::task::spawn_blocking(move || LogSources::find(&data, &config, &view)).await.ok()
}

/// Sends batches of lines until there are no more, or the caller has gone.
pub(super) async fn send_logs(
    sources: LogSources,
    request: &LogRequest,
    mut redactor: Option<Redactor>,
    stream: &mut PieceStream,
) -> io::Result<()> {
    let mut batches = logs::read(sources, request);
    let mut is_first = true;
    loop {
        let batch = tokio::select! {
            batch = batches.next() => batch,
            // The caller sends nothing more, so this ends when it has gone.
            _ = stream.read_u8() => None,
        };
        let Some(mut batch) = batch.transpose()? else { return Ok(()) };

        if let Some(redactor) = &mut redactor {
            for line in &mut batch {
                line.text = redactor.line(&line.text);
            }
        }
        for lines in batch.chunks(LINES_PER_MESSAGE) {
            write_message(stream, &message::answer(lines, &[])?).await?;
        }
        if is_first {
            // An empty list marks the end of the past lines.
            write_message(stream, &message::answer([(); 0], &[])?).await?;
            is_first = false;
        }
    }
}

/// Returns a redactor that knows the secrets which this machine gives the component.
pub(super) async fn redactor(mailbox: &Mailbox, component: &ComponentName) -> io::Result<Redactor> {
    let Ok(Some((config, _))) = mailbox.ask(|answer| Request::Component(component.clone(), answer)).await
    else {
        return Err(not_configured(component));
    };
    blocking(move || {
        let mut redactor = Redactor::default();
        for (name, value) in &config.environment {
            redactor.add_variable(name, value);
        }
        for path in config.secrets.values() {
            if let Ok(secret) = read_bounded(path, SECRET_BYTES_MAX) {
                redactor.add_secret(&String::from_utf8_lossy(&secret));
            }
        }
        Ok(redactor)
    })
    .await
}

/// Runs one of a component's tasks, and sends each line that it prints for as long as the caller `may_read` them. The task
/// goes on if they cannot be sent.
pub(super) async fn run_task<Allowed: Future<Output = bool>>(
    mailbox: &Mailbox,
    component: ComponentName,
    name: String,
    mut may_read: impl FnMut() -> Allowed,
    stream: &mut PieceStream,
) -> io::Result<()> {
    let (output, mut lines) = mpsc::channel(LINES_QUEUED);
    let running = mailbox.ask(|answer| Request::Run(component, OneOff::Task { name, output }, answer));
    let sending = async move {
        let mut batch = Vec::new();
        while lines.recv_many(&mut batch, LINES_QUEUED).await > 0 {
            if !may_read().await {
                return write_message(stream, &message::answer(WITHHELD, &[])?).await;
            }
            for line in batch.drain(..) {
                write_message(stream, &message::answer(line, &[])?).await?;
            }
        }
        io::Result::Ok(())
    };

    let (outcome, sent) = tokio::join!(running, sending);
    sent?;
    outcome?.map_err(|error| match error {
        OneOffError::NotStarted(why) => refusal(why),
        OneOffError::Failed(why) => io::Error::other(why),
    })
}
