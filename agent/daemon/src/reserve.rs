//! Keeps the space for votes and leases set aside, and takes it again once a full disk has room.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use groundswell_storage::{blocking, reserve};
use tokio::time::sleep;

const CHECK_EVERY: Duration = Duration::from_secs(60);
/// Room on a disk that fills up may not last.
const RETRY_EVERY: Duration = Duration::from_secs(5);

pub(crate) async fn keep_filled(data: PathBuf) {
    let mut is_short = false;
    loop {
        let data = data.clone();
        match blocking(move || reserve::refill(&data)).await {
            // A file system that cannot allocate ahead never will.
            Err(error) if error.kind() != ErrorKind::Unsupported => {
                if !is_short {
                    tracing::warn!("Not all the space for votes and leases can be set aside: {error}.");
                }
                is_short = true;
            }
            _ => is_short = false,
        }
        sleep(if is_short { RETRY_EVERY } else { CHECK_EVERY }).await;
    }
}
