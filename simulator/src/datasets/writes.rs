//! The writes that the database has acknowledged.

/// A set of writes, named by the last of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Data(usize);

impl Data {
    pub(super) const EMPTY: Self = Self(0);
}

/// They form a tree, since each is made on the data that its machine has then.
#[derive(Default)]
pub(super) struct Writes {
    parents: Vec<Data>,
}

impl Writes {
    pub(super) fn append(&mut self, data: Data) -> Data {
        self.parents.push(data);
        Data(self.parents.len())
    }

    pub(super) fn includes(&self, mut whole: Data, part: Data) -> bool {
        while whole > part {
            whole = self.parents[whole.0 - 1];
        }
        whole == part
    }

    pub(super) fn count_outside(&self, kept: impl Iterator<Item = Data>) -> usize {
        let mut is_outside = vec![true; self.parents.len()];
        for mut data in kept {
            while data != Data::EMPTY && is_outside[data.0 - 1] {
                is_outside[data.0 - 1] = false;
                data = self.parents[data.0 - 1];
            }
        }
        is_outside.into_iter().filter(|is_outside| *is_outside).count()
    }
}
