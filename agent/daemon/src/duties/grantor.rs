//! This machine as a grantor of one kind of duty: the core's book, kept in a file.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Instant;

use groundswell_protocol::lease::duty::{Book, Duty, Holder, Standing, Step, Stored};
use groundswell_protocol::time::Time;
use groundswell_release::disk::read_json;
use groundswell_storage::reserve;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) struct Grantor<D: Duty> {
    data: PathBuf,
    path: PathBuf,
    book: Mutex<Book<D>>,
    /// The origin of the book's clock.
    opened: Instant,
}

impl<D: Duty> Grantor<D>
where
    Stored<D>: Serialize + DeserializeOwned,
{
    pub(crate) fn open(data: &Path, file: &str) -> Self {
        let path = data.join(file);
        let book = match read_json::<Stored<D>>(&path) {
            Ok(stored) => Book::restore(Time(0), stored.unwrap_or_default()),
            Err(_) => Book::after_loss(Time(0)),
        };
        Self { data: data.to_owned(), path, book: Mutex::new(book), opened: Instant::now() }
    }

    /// Answers a member. It blocks until any change is on the disk.
    pub(crate) fn answer(&self, asker: Holder, duty: D, step: Step) -> io::Result<Standing> {
        let mut book = self.book.lock();
        let now = Time(u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX));
        book.answer(now, asker, duty, step, |stored| reserve::write_json(&self.data, &self.path, &stored))
    }
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::RolloutId;
    use groundswell_protocol::identity::KeyPair;
    use groundswell_protocol::lease::duty::Migration;
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::web;

    #[test]
    fn the_file_keeps_its_released_form_and_a_damaged_one_grants_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("migrations.json");
        let node = KeyPair::from_seed(&[1; 32]).public();
        let rollout = RolloutId(Digest([1; 32]));
        let ask_after_restart = |token, ring: &str, step| {
            let migration = Migration { component: web(), rollout, ring: ring.to_owned() };
            Grantor::<Migration>::open(folder.path(), "migrations.json")
                .answer(Holder { node, token }, migration, step)
                .unwrap()
        };

        ask_after_restart(1, "staging", Step::End(Ok(())));
        assert_eq!(ask_after_restart(1, "live", Step::Acquire), Standing::Granted);
        let released = json!({
            "leases": { "web": { "node": node, "token": 1 } },
            "outcomes": [[{ "component": "web", "rollout": rollout, "ring": "staging" }, { "Ok": null }]],
        });
        assert_eq!(read_json::<Value>(&path).unwrap(), Some(released));
        assert_eq!(ask_after_restart(2, "live", Step::Acquire), Standing::Taken);
        assert_eq!(ask_after_restart(2, "staging", Step::Acquire), Standing::Ended(Ok(())));

        std::fs::write(&path, "{").unwrap();
        assert_eq!(ask_after_restart(1, "live", Step::Acquire), Standing::Taken);
    }
}
