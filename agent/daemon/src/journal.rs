//! Writes the core's records to disk, and holds back the answers that must wait for that.

use groundswell_protocol::node::{Input, InputVerdict, Record, Refusal, WriteId};
use groundswell_protocol::trust::policy::FleetId;
use groundswell_storage::store::journal::{Write, WriteOutcome, Writer};

use crate::mailbox::{Responder, respond};

/// The event loop's end of the journal, whose own thread does the writing.
pub(crate) struct JournalQueue {
    writer: Writer,
    fleet: FleetId,
    /// The writes of the current input, which become one transaction.
    batch: Vec<Write>,
    last_write: WriteId,
    /// Submissions that wait for the disk. There are no more than the control API has connections.
    submissions: Vec<Submission>,
    /// A failure is logged once: writing is retried every few seconds, and the log may be on the same full disk.
    is_failing: bool,
}

/// A submitted fact that is not durable yet.
pub(crate) struct Submission {
    write: WriteId,
    responder: Responder<InputVerdict>,
}

impl JournalQueue {
    pub(crate) fn new(writer: Writer, fleet: FleetId) -> Self {
        Self { writer, fleet, batch: Vec::new(), last_write: 0, submissions: Vec::new(), is_failing: false }
    }

    /// Adds a record to the transaction that [`Self::flush`] writes.
    pub(crate) fn persist(&mut self, id: WriteId, record: &Record) {
        self.last_write = id;
        self.batch.push(Write { key: record.key(self.fleet), value: Some(record.encode()) });
    }

    /// Deletes a record, after the writes that came before.
    pub(crate) fn forget(&mut self, key: Vec<u8>) {
        self.flush();
        self.writer.forget(key);
    }

    pub(crate) fn flush(&mut self) {
        if !self.batch.is_empty() {
            self.writer.write(self.last_write, std::mem::take(&mut self.batch));
        }
    }

    /// Answers a submission once `write` is durable, or has failed.
    pub(crate) fn answer_after(&mut self, write: WriteId, responder: Responder<InputVerdict>) {
        self.submissions.push(Submission { write, responder });
    }

    /// Answers the submissions that `outcome` decides, and returns the input for the core.
    pub(crate) fn settle(&mut self, outcome: WriteOutcome) -> Input<'static> {
        match outcome {
            WriteOutcome::Persisted(last) => {
                if self.is_failing {
                    tracing::info!("The journal can be written again.");
                }
                self.is_failing = false;
                for submission in self.submissions.extract_if(.., |submission| submission.write <= last) {
                    respond(submission.responder, InputVerdict::Accepted);
                }
                Input::Persisted(last)
            }
            WriteOutcome::Failed { first, error } => {
                if !self.is_failing {
                    tracing::error!(
                        "The journal cannot be written: {error}. This machine signs nothing until it can."
                    );
                }
                self.is_failing = true;
                for submission in self.submissions.extract_if(.., |submission| submission.write >= first) {
                    respond(submission.responder, InputVerdict::Refused(Refusal::NotKept));
                }
                Input::PersistFailed(first)
            }
        }
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Lets the thread finish what is queued. Returns the open submissions, which count as refused once they are
    /// dropped.
    pub(crate) fn close(self) -> Vec<Submission> {
        self.submissions
    }
}

#[cfg(test)]
mod tests {

    use groundswell_protocol::digest::Digest;
    use groundswell_storage::store::journal::Journal;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_submission_is_answered_only_when_its_write_is_durable() {
        let folder = tempfile::tempdir().unwrap();
        let (writer, _outcomes) =
            Writer::start(Journal::open(&folder.path().join("journal")).unwrap()).unwrap();
        let mut queue = JournalQueue::new(writer, FleetId(Digest([1; 32])));
        let (responder, mut verdict) = oneshot::channel();
        queue.answer_after(2, responder);

        queue.settle(WriteOutcome::Persisted(1));
        assert!(verdict.try_recv().is_err());
        queue.settle(WriteOutcome::Persisted(2));
        assert_eq!(verdict.try_recv(), Ok(InputVerdict::Accepted));
    }
}
