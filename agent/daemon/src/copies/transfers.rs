//! The tar streams that are on their way to or from operators. None outlasts the agent, or leaves a file behind.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use groundswell_api::calls::tar::{Scope, TarFrame, TarOrder};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_state::copies::{Cipher, frames};
use groundswell_storage::blocking;
use groundswell_units::formatting::bytes;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// It is longer than the time limit of a frame.
const IDLE_MAX: Duration = Duration::from_secs(900);
/// An upload leaves this much of the disk to the services that run, or a twentieth if that is less.
const RESERVE_MAX: u64 = 256 << 20;

pub(super) enum Stream {
    /// It arrives in a file without a name. Writing it into a snapshot would lock the others out for as long.
    Upload {
        file: File,
        length: u64,
        is_whole: bool,
    },
    Download(Receiver<io::Result<Vec<u8>>>),
    /// It has failed for this reason, which a repeated call must learn too.
    Failed(String),
}

struct Transfer {
    cipher: Cipher,
    stream: Stream,
    next_number: u64,
    last_answer: Vec<u8>,
}

struct Listed {
    component: ComponentName,
    scope: Scope,
    ends_at: Instant,
    transfer: Arc<Mutex<Transfer>>,
}

#[derive(Clone, Default)]
pub(crate) struct Transfers(Arc<Mutex<BTreeMap<Digest, Listed>>>);

impl Transfers {
    /// Begins a transfer. It ends any other of the same folder, so that an interrupted one does not hold on to the disk.
    pub(super) fn begin(&self, order: &TarOrder, cipher: Cipher, stream: Stream) {
        let id = frames::transfer_id(&cipher);
        let listed = Listed {
            component: order.component.clone(),
            scope: order.scope.clone(),
            ends_at: Instant::now() + IDLE_MAX,
            transfer: Arc::new(Mutex::new(Transfer {
                cipher,
                stream,
                next_number: 0,
                last_answer: Vec::new(),
            })),
        };
        let mut all = self.0.lock();
        all.retain(|_, other| other.component != order.component || other.scope != order.scope);
        all.insert(id, listed);
        tokio::spawn(self.clone().end_when_idle(id));
    }

    async fn end_when_idle(self, id: Digest) {
        while let Some(time) = self.ends_at(&id) {
            sleep_until(time).await;
            self.0.lock().retain(|_, listed| listed.ends_at > Instant::now());
        }
    }

    fn ends_at(&self, id: &Digest) -> Option<Instant> {
        self.0.lock().get(id).map(|listed| listed.ends_at)
    }

    /// Takes a frame of an upload, or returns one of a download.
    pub(crate) async fn serve(&self, frame: TarFrame) -> io::Result<Vec<u8>> {
        let transfer = self.prolong(&frame.transfer)?;
        blocking(move || transfer.lock().serve(&frame)).await
    }

    fn prolong(&self, id: &Digest) -> io::Result<Arc<Mutex<Transfer>>> {
        let mut all = self.0.lock();
        let listed = all.get_mut(id).ok_or_else(gone)?;
        listed.ends_at = Instant::now() + IDLE_MAX;
        Ok(Arc::clone(&listed.transfer))
    }

    /// Ends an upload, and returns its file if all has arrived.
    pub(super) fn take_upload(&self, cipher: &Cipher) -> io::Result<File> {
        let listed = self.0.lock().remove(&frames::transfer_id(cipher)).ok_or_else(gone)?;
        let transfer = listed.transfer.lock();
        match &transfer.stream {
            Stream::Upload { file, is_whole: true, .. } => file.try_clone(),
            _ => Err(io::Error::other("not all of the data has arrived")),
        }
    }
}

impl Transfer {
    fn serve(&mut self, frame: &TarFrame) -> io::Result<Vec<u8>> {
        if frame.number == self.next_number {
            match self.advance(frame) {
                Ok(answer) => self.last_answer = answer,
                Err(error) => {
                    self.stream = Stream::Failed(error.to_string());
                    return Err(error);
                }
            }
            self.next_number += 1;
        } else if frame.number.checked_add(1) != Some(self.next_number) {
            return Err(io::Error::other("the data arrives out of order"));
        }
        Ok(self.last_answer.clone())
    }

    fn advance(&mut self, frame: &TarFrame) -> io::Result<Vec<u8>> {
        match &mut self.stream {
            Stream::Upload { file, length, is_whole } => {
                let plain = frames::open(&self.cipher, frame.number, &frame.bytes)?;
                check_room(file, *length + plain.len() as u64)?;
                file.write_all_at(&plain, *length)?;
                *length += plain.len() as u64;
                *is_whole = plain.is_empty();
                Ok(Vec::new())
            }
            Stream::Download(made) => made.recv().map_err(|_| gone())?,
            Stream::Failed(why) => Err(io::Error::other(why.clone())),
        }
    }
}

/// Checks that an upload of this length could still become a snapshot.
fn check_room(file: &File, length: u64) -> io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    let reserve = RESERVE_MAX.min(disk.f_blocks.saturating_mul(disk.f_frsize) / 20);
    if disk.f_bavail.saturating_mul(disk.f_frsize) >= length + reserve {
        return Ok(());
    }
    let why =
        format!("its disk is too full after {}: an import needs room for twice the data", bytes(length));
    Err(io::Error::new(io::ErrorKind::StorageFull, why))
}

fn gone() -> io::Error {
    io::Error::other("the transfer has ended: it was idle, another has begun, or the agent has restarted")
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Sends each frame twice, to a machine that has `length` bytes of the upload already.
    fn upload(length: u64) -> Stream {
        let cipher = Cipher::new(&[1; 32]);
        let stream = Stream::Upload { file: tempfile::tempfile().unwrap(), length, is_whole: false };
        let mut transfer =
            Transfer { cipher: cipher.clone(), stream, next_number: 0, last_answer: Vec::new() };
        let mut writer = frames::FrameWriter::new(cipher, |number, bytes| {
            let frame = TarFrame { transfer: Digest([0; 32]), number, bytes };
            let first = transfer.serve(&frame).map_err(|error| error.to_string());
            assert_eq!(transfer.serve(&frame).map_err(|error| error.to_string()), first);
            Ok(())
        });
        writer.write_all(b"Ada").unwrap();
        writer.finish().unwrap();
        transfer.stream
    }

    #[test]
    fn a_repeated_frame_counts_once() {
        assert!(matches!(upload(0), Stream::Upload { length: 3, is_whole: true, .. }));
    }

    #[test]
    fn an_upload_is_dropped_before_it_fills_the_disk() {
        assert!(matches!(upload(1 << 62), Stream::Failed(why) if why.contains("too full")));
    }
}
