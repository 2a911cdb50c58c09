//! The fleet's backup to S3-compatible storage: one machine sends it, and a few others notice if that one is gone.
//!
//! | module | job |
//! |---|---|
//! | `sender` | runs `swell fleet backup` on a schedule, and says when the backup is overdue |
//! | `witness` | tells the collectors of troubles that this machine sends; on a collector, waits to hear that |

mod sender;
mod witness;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use groundswell_config::Config;
use groundswell_config::backup::BackupConfig;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::sender::Progress;
use self::witness::Expectation;
use crate::membership::Membership;
use crate::peers::Peers;

const PATIENCE_MIN: Duration = Duration::from_secs(10);
const DELAY_MAX: Duration = Duration::from_secs(3 * 3_600);

pub(crate) struct Backups {
    data: PathBuf,
    socket: PathBuf,
    membership: Arc<Membership>,
    peers: Peers,
    config: watch::Sender<Option<BackupConfig>>,
    /// `None` unless this machine sends.
    progress: Mutex<Option<Progress>>,
    expectation: Mutex<Option<Expectation>>,
}

impl Backups {
    pub(crate) fn open(config: &Config, membership: Arc<Membership>, peers: Peers) -> Arc<Self> {
        Arc::new(Self {
            data: config.data.clone(),
            socket: config.socket.clone(),
            membership,
            peers,
            config: watch::Sender::new(config.backup.clone()),
            progress: Mutex::default(),
            expectation: Mutex::new(Expectation::read(&config.data)),
        })
    }

    pub(crate) fn configure(&self, config: &Config) {
        self.config.send_replace(config.backup.clone());
    }

    /// Begins anew at each reload, with which an operator asks for another try.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut changes = self.config.subscribe();
        loop {
            let config = changes.borrow_and_update().clone();
            tokio::select! {
                () = self.follow(config.as_ref()) => {}
                _ = changes.changed() => {}
            }
        }
    }

    async fn follow(&self, config: Option<&BackupConfig>) {
        if let Some(config) = config {
            self.send_unless_retired(config).await;
        } else {
            self.forget_progress().await;
            self.withdraw().await;
        }
        std::future::pending::<()>().await;
    }

    /// A retired machine would replace the fleet's backup by what it last knew, so it also ends a run that goes on.
    async fn send_unless_retired(&self, config: &BackupConfig) {
        loop {
            self.membership.until_retired_is(false).await;
            tokio::select! {
                _ = join(self.keep_sending(config), self.keep_announcing(config)) => {}
                () = self.membership.until_retired_is(true) => {}
            }
            *self.progress.lock() = None;
        }
    }

    /// Says why the backup needs attention, if it does.
    pub(crate) fn trouble(&self) -> Option<String> {
        if let Some(progress) = &*self.progress.lock() {
            return progress.trouble();
        }
        self.missing_sender()
    }
}

/// Returns the age at which a backup is overdue. One run may fail without anybody being called.
fn patience(config: &BackupConfig) -> Duration {
    PATIENCE_MIN.max(config.every + DELAY_MAX.min(config.every * 2))
}

/// Writes a small record. Without it the agent only forgets at its next start.
async fn remember(path: &Path, record: impl serde::Serialize + Send + 'static) {
    let path = path.to_owned();
    let written =
        tokio::task::spawn_blocking(move || groundswell_release::disk::write_json(&path, &record, 0o600))
            .await;
    if let Ok(Err(problem)) = written {
        tracing::warn!("The state of backups was not recorded: {}: {}.", problem.what, problem.why);
    }
}
