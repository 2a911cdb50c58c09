//! Brings a standby's snapshot up to date from its owner. Only the pieces that it lacks travel.

#![cfg(target_os = "linux")]

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use groundswell_api::calls::message::batch_items;
use groundswell_api::calls::{BATCH_ITEMS, Caller};
use groundswell_protocol::digest::Digest;

use super::member::{Member, with_line};
use super::store::Source;
use super::{Cipher, CopyError, StateCopy};
use crate::order::Made;
use crate::snapshots::{Foreign, Snapshots};

pub struct Refresh {
    pub snapshots: Snapshots,
    pub copy: StateCopy,
    pub cipher: Cipher,
    /// The folders outside the agent's data in which the component may have state.
    pub allowed: Vec<PathBuf>,
}

impl Refresh {
    pub async fn run(self, caller: &impl Caller) -> Result<(), CopyError> {
        with_line(caller, move |line| self.run_from(&Member { line, node: self.copy.head.owner })).await?
    }

    /// The earlier copy stays until this one is complete.
    fn run_from(&self, source: &dyn Source) -> Result<(), CopyError> {
        let head = &self.copy.head;
        if self.snapshots.standby_copy()?.is_some_and(|held| Made::from(&held) == Made::from(head)) {
            return Ok(());
        }
        let cipher = self.cipher.for_format(head.format());
        let mut names = source.names(&self.copy)?;
        names.truncate(head.index_pieces as usize);
        let reader = Reader::new(source, &self.copy, &cipher, &names);
        let index = names.iter().map(|name| reader.read(name)).collect::<Result<Vec<_>, _>>()?;

        let missing =
            Vec::from_iter(self.snapshots.missing_pieces(&index)?.iter().map(|digest| cipher.name(digest)));
        let reader = Reader::new(source, &self.copy, &cipher, &missing);
        let read = |digest: &Digest| reader.read(&cipher.name(digest)).map_err(io::Error::from);
        let mut allowed = self.allowed.clone();
        allowed.push(Path::new("state").join(head.component.as_str()));
        let foreign = Foreign {
            owner: head.owner,
            version: &head.version,
            made: head.into(),
            is_incomplete: head.is_incomplete,
            is_standby_copy: true,
        };
        let snapshot = self.snapshots.import(&foreign, &allowed, index.into_iter().map(Ok), read)?;
        Ok(self.snapshots.remove_standby_copies(Some(snapshot.id))?)
    }
}

/// Reads single objects, and fetches with each those that are expected next.
struct Reader<'a> {
    source: &'a dyn Source,
    copy: &'a StateCopy,
    cipher: &'a Cipher,
    expected: &'a [Digest],
    places: HashMap<Digest, usize>,
    batch: RefCell<HashMap<Digest, Vec<u8>>>,
}

impl<'a> Reader<'a> {
    fn new(source: &'a dyn Source, copy: &'a StateCopy, cipher: &'a Cipher, expected: &'a [Digest]) -> Self {
        let places = expected.iter().copied().zip(0..).collect();
        Self { source, copy, cipher, expected, places, batch: RefCell::default() }
    }

    fn read(&self, name: &Digest) -> Result<Vec<u8>, CopyError> {
        let mut batch = self.batch.borrow_mut();
        if !batch.contains_key(name) {
            let names = match self.places.get(name) {
                Some(place) => &self.expected[*place..],
                None => std::slice::from_ref(name),
            };
            let bytes = self.source.read(self.copy, &names[..names.len().min(BATCH_ITEMS)])?;
            *batch = batch_items(&bytes).map(|(name, object)| (name, object.to_vec())).collect();
        }
        let object = batch.remove(name).ok_or(CopyError::WrongObjects)?;
        self.cipher.decrypt(name, object).ok_or(CopyError::DamagedObject)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::fs;

    use groundswell_protocol::identity::KeyPair;
    use groundswell_protocol::state::{DatasetId, Position};
    use groundswell_protocol::trust::names::ComponentName;

    use super::super::sending::{Outgoing, Owner};
    use super::*;
    use crate::snapshots::Reason;

    /// An owner that is lost once it has sent so many bytes.
    struct Limited(Outgoing, Cell<usize>);

    impl Source for Limited {
        fn names(&self, copy: &StateCopy) -> Result<Vec<Digest>, CopyError> {
            self.0.names(copy)
        }

        fn read(&self, copy: &StateCopy, names: &[Digest]) -> Result<Vec<u8>, CopyError> {
            let batch = self.0.read(copy, names)?;
            self.1.set(self.1.get().checked_sub(batch.len()).ok_or(CopyError::WrongObjects)?);
            Ok(batch)
        }
    }

    /// Sends `content` under a secret of its own.
    fn send(root: &Path, content: &[u8], counter: u8, bytes_max: usize) -> Result<(), CopyError> {
        let state = root.join("owner/state/db");
        fs::create_dir_all(&state).unwrap();
        fs::write(state.join("rows"), content).unwrap();
        let snapshots = Snapshots::new(&root.join("owner"), "db");
        let mut snapshot = snapshots.create(&[state], "1", Reason::Scheduled).unwrap();
        snapshot.dataset = Some(DatasetId(1));
        snapshot.position = Some(Position { tenure: 1, generation: 1, counter: counter.into() });

        let identity = KeyPair::from_seed(&[1; 32]);
        let owner = Owner { recovery_key: identity.public(), identity, name: "m1".to_owned() };
        let name = ComponentName::new("db").unwrap();
        let outgoing = Outgoing::with_secret(owner, &name, &snapshots, &snapshot, [counter; 32]).unwrap();
        let refresh = Refresh {
            snapshots: Snapshots::new(root, "db"),
            copy: outgoing.copy.clone(),
            cipher: Cipher::new(&[counter; 32]),
            allowed: Vec::new(),
        };
        refresh.run_from(&Limited(outgoing, Cell::new(bytes_max)))
    }

    #[test]
    fn only_changes_travel_and_a_broken_fetch_leaves_the_earlier_copy() {
        let root = tempfile::tempdir().unwrap();
        let mut noise = blake3::Hasher::new().finalize_xof();
        let mut content = vec![0; 3 << 20];
        noise.fill(&mut content);
        send(root.path(), &content, 1, 4 << 20).unwrap();
        content[1_000] ^= 1;
        send(root.path(), &content, 2, 300_000).unwrap();
        let mut other = vec![0; 5 << 20];
        noise.fill(&mut other);
        assert!(send(root.path(), &other, 3, 4 << 20).is_err());

        let standby = Snapshots::new(root.path(), "db");
        assert_eq!(standby.list().unwrap().len(), 1);
        standby.restore(standby.standby_copy().unwrap().unwrap().id).unwrap();
        assert!(fs::read(root.path().join("state/db/rows")).unwrap() == content);
    }
}
