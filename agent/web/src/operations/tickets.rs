//! Remembers what a confirmation page has shown, so that sending its form does exactly that, and only once.
//!
//! Only that page shows the ticket, so no other site can send the form.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::{Preview, Progress};

/// How many unused tickets are kept, and how many operations that have ended.
const TICKETS_MAX: usize = 64;
const VALID_FOR: Duration = Duration::from_secs(600);

/// Both lists have the newest first.
#[derive(Default)]
pub(crate) struct Tickets {
    unused: VecDeque<Unused>,
    runs: VecDeque<Run>,
}

struct Unused {
    ticket: String,
    preview: Preview,
    issued_at: Instant,
}

/// An operation that was confirmed.
#[derive(Clone)]
pub(crate) struct Run {
    ticket: String,
    pub(crate) preview: Preview,
    /// The reason as the visitor has typed it.
    pub(crate) note: String,
    pub(crate) progress: watch::Receiver<Progress>,
}

impl Tickets {
    pub(crate) fn issue(&mut self, preview: Preview) -> String {
        let ticket = crate::random_token();
        self.unused.truncate(TICKETS_MAX - 1);
        self.unused.push_front(Unused { ticket: ticket.clone(), preview, issued_at: Instant::now() });
        ticket
    }

    /// Returns what was shown with a ticket that can still be redeemed, or was.
    pub(crate) fn preview(&self, ticket: &str) -> Option<&Preview> {
        let unused = self.position(ticket).map(|index| &self.unused[index].preview);
        unused.or_else(|| Some(&self.run(ticket)?.preview))
    }

    pub(crate) fn run(&self, ticket: &str) -> Option<&Run> {
        self.runs.iter().find(|run| run.ticket == ticket)
    }

    /// Starts the ticket's operation, unless that has happened already. Every call returns the same run.
    pub(crate) fn redeem(
        &mut self,
        ticket: &str,
        note: &str,
        start: impl FnOnce(&Preview) -> watch::Receiver<Progress>,
    ) -> Option<Run> {
        if let Some(index) = self.position(ticket) {
            let Unused { ticket, preview, .. } = self.unused.remove(index)?;
            let progress = start(&preview);
            self.forget_old_runs();
            self.runs.push_front(Run { ticket, preview, note: note.to_owned(), progress });
        }
        self.run(ticket).cloned()
    }

    fn position(&self, ticket: &str) -> Option<usize> {
        self.unused
            .iter()
            .position(|unused| unused.ticket == ticket && unused.issued_at.elapsed() < VALID_FOR)
    }

    fn forget_old_runs(&mut self) {
        let mut ended = 0;
        self.runs.retain(|run| {
            if run.progress.borrow().end.is_none() {
                return true;
            }
            ended += 1;
            ended < TICKETS_MAX
        });
    }
}

#[cfg(test)]
mod tests {
    use groundswell_explain::health::operation::{Operation, Verb};
    use groundswell_explain::outline::Outline;

    use super::*;
    use crate::operations::End;

    #[test]
    fn a_running_operation_starts_once_and_outlasts_any_number_of_others() {
        let preview = Preview::new(Operation::new(Verb::Drain), Outline::default());
        let mut tickets = Tickets::default();
        let first = tickets.issue(preview.clone());
        tickets.redeem(&first, "first", |_| watch::channel(Progress::default()).1);

        for _ in 0..2 * TICKETS_MAX {
            let other = tickets.issue(preview.clone());
            tickets.redeem(&other, "", |_| {
                watch::channel(Progress { end: Some(End::Done), ..Progress::default() }).1
            });
        }
        let again = tickets.redeem(&first, "second", |_| panic!("it starts again"));
        assert_eq!(again.unwrap().note, "first");
        assert_eq!(tickets.runs.len(), TICKETS_MAX + 1);
    }
}
