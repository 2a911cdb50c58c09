//! Splits a group's output into its files, verifying each before it is finished.

use std::io::{self, Write};

use crate::access::WriteTree;
use crate::error::Reason;
use crate::hashing::HashingWriter;
use crate::tree::TreePath;

use super::files::File;

/// `Write` returns only a generic error. The cause comes from [`end`](Self::end) and the file from
/// [`path`](Self::path).
pub(super) struct FileSplitter<'a, W: WriteTree, I> {
    files: I,
    into: &'a mut W,
    open: Option<CurrentFile<'a, W::File>>,
    failed: Option<Reason>,
}

struct CurrentFile<'a, F> {
    file: File<'a>,
    out: HashingWriter<F>,
}

impl<'a, W: WriteTree, I: Iterator<Item = File<'a>>> FileSplitter<'a, W, I> {
    /// Begins the first file.
    pub(super) fn new(files: I, into: &'a mut W) -> Self {
        let mut splitter = Self { files, into, open: None, failed: None };
        splitter.failed = splitter.begin().err();
        splitter
    }

    /// The file being written.
    pub(super) fn path(&self) -> Option<&'a TreePath> {
        self.open.as_ref().map(|open| &open.file.entry.path)
    }

    /// Returns the stored error in preference to `outcome`. An incomplete file is also an error.
    pub(super) fn end(&mut self, outcome: Result<(), Reason>) -> Result<(), Reason> {
        match (self.failed.take(), outcome) {
            (Some(reason), _) => Err(reason),
            (None, Err(reason)) => Err(reason),
            (None, Ok(())) if self.open.is_some() => Err(Reason::Truncated),
            (None, Ok(())) => Ok(()),
        }
    }

    /// Begins the next file, and finishes those that are empty.
    fn begin(&mut self) -> Result<(), Reason> {
        while self.open.is_none() {
            let Some(file) = self.files.next() else { return Ok(()) };
            let entry = file.entry;
            let out = self.into.create(&entry.path, file.executable, entry.private).map_err(Reason::Write)?;
            self.open = Some(CurrentFile { file, out: HashingWriter::new(out) });
            self.finish_if_complete()?;
        }
        Ok(())
    }

    fn finish_if_complete(&mut self) -> Result<(), Reason> {
        let Some(open) = self.open.take_if(|open| open.out.bytes() == open.file.bytes) else {
            return Ok(());
        };
        let actual = open.out.digest();
        let promised = *open.file.digest;
        if actual != promised {
            self.open = Some(open);
            return Err(Reason::Content { made: actual, promised });
        }
        self.into.finish(open.out.into_inner()).map_err(Reason::Write)
    }

    fn write_some(&mut self, bytes: &[u8]) -> Result<usize, Reason> {
        let Some(open) = &mut self.open else {
            return Err(Reason::Malformed("a group's output is longer than its files"));
        };
        let left = open.file.bytes - open.out.bytes();
        let length = usize::try_from(left).map_or(bytes.len(), |left| left.min(bytes.len()));
        open.out.write_all(bytes.get(..length).unwrap_or_default()).map_err(Reason::Write)?;
        self.finish_if_complete()?;
        self.begin()?;
        Ok(length)
    }
}

impl<'a, W: WriteTree, I: Iterator<Item = File<'a>>> Write for FileSplitter<'a, W, I> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.failed.is_some() {
            return Err(io::ErrorKind::Other.into());
        }
        self.write_some(bytes).map_err(|reason| {
            self.failed = Some(reason);
            io::ErrorKind::Other.into()
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
