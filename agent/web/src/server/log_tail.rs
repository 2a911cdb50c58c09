//! Reads logs for one page, and keeps the last lines.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use groundswell_explain::health::operation::{Operation, Verb};
use tokio::sync::Semaphore;

use super::Site;
use super::operations::permitted;
use crate::access::Visitor;
use crate::operations::{LogNews, LogQuery};
use crate::page::{Address, Name};

const LINES_SHOWN: usize = 500;

const NOTES_SHOWN: usize = 70;

/// How long a page waits for its lines. A machine may search for 20 s.
const LOGS_WITHIN: Duration = Duration::from_secs(45);

/// Limits the readings at once, since each has a thread.
static LOG_READERS: Semaphore = Semaphore::const_new(8);

/// The last lines of a reading that goes on for as long as this lives.
pub(super) struct LogTail {
    news: BoxStream<'static, LogNews>,
    lines: VecDeque<LogNews>,
    notes: VecDeque<LogNews>,
}

impl LogTail {
    /// Starts reading, if the page is one of logs and this visitor may read them.
    pub(super) fn start(site: &Site, visitor: &Visitor, address: &Address) -> Option<Self> {
        if address.page != Name::Logs {
            return None;
        }
        let operations = permitted(site, visitor, Verb::Logs).ok()?;

        let machines = if address.machine.trim().is_empty() { "all" } else { address.machine.trim() };
        let operation = Operation::new(Verb::Logs).of(&address.component()?).on(machines);
        let operation = operation.within(address.ring.as_deref().unwrap_or_default());
        let query = LogQuery {
            since: address.since.trim().to_owned(),
            grep: address.search.clone(),
            lines: LINES_SHOWN,
            follow: address.follows(),
        };

        let news = match LOG_READERS.try_acquire() {
            Ok(permit) => {
                let news = operations.runner.logs(site.feed.client(), &operation, &query);
                // The stream owns the permit, which is released when it is dropped.
                news.inspect(move |_| {
                    let _held = &permit;
                })
                .boxed()
            }
            Err(_) => {
                stream::iter([LogNews::Note("too many pages are reading logs: close one".to_owned())]).boxed()
            }
        };
        Some(Self { news: news.fuse().boxed(), lines: VecDeque::new(), notes: VecDeque::new() })
    }

    async fn read(&mut self) {
        while let Some(news) = self.news.next().await {
            let (kept, most) = if matches!(news, LogNews::Note(_)) {
                (&mut self.notes, NOTES_SHOWN)
            } else {
                (&mut self.lines, LINES_SHOWN)
            };
            kept.push_back(news);
            kept.drain(..kept.len().saturating_sub(most));
        }
    }

    fn shown(&self) -> Arc<[LogNews]> {
        self.notes.iter().chain(&self.lines).cloned().collect()
    }

    pub(super) async fn until_end(mut self) -> Arc<[LogNews]> {
        if tokio::time::timeout(LOGS_WITHIN, self.read()).await.is_err() {
            self.notes
                .push_back(LogNews::Note("the machines took too long, so lines may be missing".to_owned()));
        }
        self.shown()
    }

    /// Reads for `time`, and takes that long even if the stream has ended.
    pub(super) async fn read_for(&mut self, time: Duration) -> Arc<[LogNews]> {
        let _ = tokio::join!(tokio::time::timeout(time, self.read()), tokio::time::sleep(time));
        self.shown()
    }
}
