//! The interface of every place that has copies, and the transfer from one to another. All methods block.

use groundswell_api::calls::BATCH_ITEMS;
use groundswell_api::calls::message::batch_items;
use groundswell_protocol::digest::Digest;

use super::{CopyError, StateCopy};

/// A place from which a copy can be read.
pub trait Source {
    /// Returns the names of all the copy's objects, as its head vouches for them.
    fn names(&self, copy: &StateCopy) -> Result<Vec<Digest>, CopyError>;

    /// Returns a batch with at least the first of these objects, and those that follow it in this order.
    fn read(&self, copy: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError>;

    /// Puts names into the order in which their objects are cheapest to read.
    fn sort_for_reading(&self, _names: &mut [Digest]) {}
}

/// A place that keeps copies: a directory, a member or a bucket.
pub trait Store: Source {
    /// Lists its complete copies.
    fn copies(&self) -> Result<Vec<StateCopy>, CopyError>;

    /// Starts or resumes a copy with these objects, and returns those that it lacks.
    fn begin(&self, copy: &StateCopy, names: &[Digest]) -> Result<Vec<Digest>, CopyError>;

    /// Stores a batch of the copy's objects.
    fn put(&self, copy: &StateCopy, batch: &[u8]) -> Result<(), CopyError>;

    /// Completes the copy. It fails if an object is missing.
    fn commit(&self, copy: &StateCopy) -> Result<(), CopyError>;
}

/// Says which side of a transfer has failed, since another source may do.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error(transparent)]
    Source(CopyError),
    #[error(transparent)]
    Target(CopyError),
}

/// Gives `to` what it lacks of a copy, so a transfer resumes where it was cut off. `moved` is told the size of each batch.
pub fn transfer(
    copy: &StateCopy,
    from: &dyn Source,
    to: &dyn Store,
    moved: &mut dyn FnMut(usize),
) -> Result<(), TransferError> {
    let names = from.names(copy).map_err(TransferError::Source)?;
    let missing = to.begin(copy, &names).map_err(TransferError::Target)?;
    move_objects(copy, missing, from, to, moved)?;
    to.commit(copy).map_err(TransferError::Target)
}

pub(super) fn move_objects(
    copy: &StateCopy,
    mut missing: Vec<Digest>,
    from: &dyn Source,
    to: &dyn Store,
    moved: &mut dyn FnMut(usize),
) -> Result<(), TransferError> {
    from.sort_for_reading(&mut missing);
    let mut rest = &missing[..];
    while !rest.is_empty() {
        let batch = from.read(copy, &rest[..rest.len().min(BATCH_ITEMS)]).map_err(TransferError::Source)?;
        let arrived: Vec<Digest> = batch_items(&batch).map(|(name, _)| name).collect();
        if arrived.is_empty() || !rest.starts_with(&arrived) {
            return Err(TransferError::Source(CopyError::WrongObjects));
        }
        to.put(copy, &batch).map_err(TransferError::Target)?;
        rest = &rest[arrived.len()..];
        moved(batch.len());
    }
    Ok(())
}
