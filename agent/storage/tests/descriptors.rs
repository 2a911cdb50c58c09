//! Running out of file descriptors. A process of its own, because the limit holds for all threads.

use groundswell_storage::store::blobs::{BlobStore, StoreLimits};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

#[test]
fn blobs_survive_reads_without_descriptors() {
    let folder = tempfile::tempdir().unwrap();
    let store = BlobStore::open(folder.path(), StoreLimits { total_bytes: 1 << 20 }).unwrap();
    let blob = store.insert(b"the only copy").unwrap();
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    assert!(
        store.read_chunk(&blob).is_err()
            && store.open_blob(&blob).is_err()
            && store.read_piece(&blob, 0).is_err()
    );
    setrlimit(Resource::Nofile, limit).unwrap();
    assert_eq!(store.read(&blob).unwrap().unwrap(), b"the only copy");
}
