//! Moves a copy to or from a member. Both ways resume where they were cut off.

use std::io;
use std::sync::Arc;

use groundswell_api::calls::message::{batch_items, decode_names, encode_names, fill_batch};
use groundswell_api::calls::{BATCH_ITEMS, Caller, CopyStep, request};
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_storage::blocking;

use super::{CopyStore, StateCopy};

/// Returns the object of a name. It may block.
pub type ReadObject = Arc<dyn Fn(&Digest) -> io::Result<Vec<u8>> + Send + Sync>;

/// Sends `holder` the objects of a copy that it lacks. `sent` is awaited after each batch, with its size.
pub async fn push<F: Future<Output = ()>>(
    caller: &impl Caller,
    holder: NodeId,
    copy: &StateCopy,
    names: &[Digest],
    read: &ReadObject,
    sent: impl Fn(usize) -> F,
) -> io::Result<()> {
    let missing = decode_names(&call(caller, holder, copy, CopyStep::Begin, encode_names(names)).await?);
    let mut rest = &missing[..];
    while !rest.is_empty() {
        let next = rest[..rest.len().min(BATCH_ITEMS)].to_vec();
        let read = Arc::clone(read);
        let (batch, count) = blocking(move || fill_batch(&next, &*read)).await?;
        let batch_bytes = batch.len();
        call(caller, holder, copy, CopyStep::Put, batch).await?;
        rest = &rest[count..];
        sent(batch_bytes).await;
    }
    call(caller, holder, copy, CopyStep::Commit, Vec::new()).await.map(drop)
}

/// Fetches from `holder` the objects of a copy that `store` lacks. `received` is told the size of each batch.
pub async fn pull(
    caller: &impl Caller,
    holder: NodeId,
    copy: &StateCopy,
    store: &CopyStore,
    received: impl Fn(usize),
) -> io::Result<()> {
    let list = call(caller, holder, copy, CopyStep::List, Vec::new()).await?;
    let missing = decode_names(&serve(store, copy, CopyStep::Begin, list).await?);
    let mut rest = &missing[..];
    while !rest.is_empty() {
        let wanted = &rest[..rest.len().min(BATCH_ITEMS)];
        let batch = call(caller, holder, copy, CopyStep::Get, encode_names(wanted)).await?;
        let names: Vec<Digest> = batch_items(&batch).map(|(name, _)| name).collect();
        if names.is_empty() || !rest.starts_with(&names) {
            return Err(io::Error::other("it sends other objects than those asked for"));
        }
        rest = &rest[names.len()..];
        received(batch.len());
        serve(store, copy, CopyStep::Put, batch).await?;
    }
    serve(store, copy, CopyStep::Commit, Vec::new()).await.map(drop)
}

/// Performs a step on a store, and returns the bytes of the answer.
pub async fn serve(
    store: &CopyStore,
    copy: &StateCopy,
    step: CopyStep,
    bytes: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let store = store.clone();
    let copy = copy.clone();
    blocking(move || match step {
        CopyStep::Begin => Ok(encode_names(&store.begin(&copy.head, &bytes)?)),
        CopyStep::Put => store.put(&copy.head, &bytes).map(|()| Vec::new()),
        CopyStep::Commit => store.commit(&copy).map(|()| Vec::new()),
        CopyStep::List => Ok(encode_names(&store.names(&copy.head)?)),
        CopyStep::Get => {
            store.note_reading(&copy.head);
            Ok(fill_batch(&decode_names(&bytes), |name| store.get(&copy.head, name))?.0)
        }
    })
    .await
}

/// Asks `holder` to perform a step on its store.
async fn call(
    caller: &impl Caller,
    holder: NodeId,
    copy: &StateCopy,
    step: CopyStep,
    bytes: Vec<u8>,
) -> io::Result<Vec<u8>> {
    let request = request::MoveCopy { head: copy.signed.clone(), step, bytes };
    Ok(caller.ask_for_bytes(holder, &request).await?)
}
