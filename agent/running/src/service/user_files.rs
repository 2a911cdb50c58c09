//! Adds a user to `/etc/passwd` and `/etc/group` where no tool for that exists, as in the agent's own image.

use std::fs::{self, OpenOptions, Permissions};
use std::io::{self, Read, Write};
use std::ops::Range;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// Far above the ids that a host gives to people, and within the 65,536 that a user namespace usually has.
const IDS: Range<u32> = 50_000..60_000;

/// Adds a user and a group of this name to the files in `etc`.
///
/// The id follows from the name, since a new container has lost these files but still has the user's data.
pub(super) fn add(etc: &Path, name: &str, home: &str, shell: &str) -> io::Result<()> {
    if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter)) {
        return Err(io::Error::other("that is no valid name"));
    }
    let mut users = Table::open(&etc.join("passwd"), "root:x:0:0::/:/bin/sh")?;
    let mut groups = Table::open(&etc.join("group"), "root:x:0:")?;
    if users.id_of(name).is_some() {
        return Ok(());
    }

    let [low, high, ..] = *blake3::hash(name.as_bytes()).as_bytes();
    let first = IDS.start + u32::from(u16::from_le_bytes([low, high])) % (IDS.end - IDS.start);
    // The group may be left from an interrupted attempt.
    let group = groups.id_of(name);
    let is_free = |id: &u32| !users.has_id(*id) && (group == Some(*id) || !groups.has_id(*id));
    let Some(id) = (first..IDS.end).chain(IDS.start..first).find(is_free) else {
        return Err(io::Error::other("no id is free"));
    };
    if group.is_none() {
        groups.append(&format!("{name}:x:{id}:"))?;
    }
    users.append(&format!("{name}:x:{id}:{}::{home}:{shell}", group.unwrap_or(id)))
}

/// One of the two files. It is changed in place, since an engine may have mounted it.
struct Table {
    file: fs::File,
    text: String,
}

impl Table {
    /// A file that is missing or empty begins with the line of `root`.
    fn open(path: &Path, root: &str) -> io::Result<Self> {
        let mut file = OpenOptions::new().read(true).append(true).create(true).open(path)?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        let mut table = Self { file, text };
        if table.text.is_empty() {
            table.file.set_permissions(Permissions::from_mode(0o644))?;
            table.append(root)?;
        }
        Ok(table)
    }

    fn entries(&self) -> impl Iterator<Item = (&str, u32)> {
        self.text.lines().filter_map(|line| {
            let mut fields = line.split(':');
            Some((fields.next()?, fields.nth(1)?.parse().ok()?))
        })
    }

    fn id_of(&self, name: &str) -> Option<u32> {
        self.entries().find(|(other, _)| *other == name).map(|(_, id)| id)
    }

    fn has_id(&self, id: u32) -> bool {
        self.entries().any(|(_, other)| other == id)
    }

    fn append(&mut self, line: &str) -> io::Result<()> {
        let start = if self.text.is_empty() || self.text.ends_with('\n') { "" } else { "\n" };
        let added = format!("{start}{line}\n");
        self.file.write_all(added.as_bytes())?;
        self.text.push_str(&added);
        self.file.sync_all()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add_web(etc: &Path) -> u32 {
        add(etc, "swell-web", "/nonexistent", "/bin/false").unwrap();
        Table::open(&etc.join("passwd"), "").unwrap().id_of("swell-web").unwrap()
    }

    #[test]
    fn a_user_gets_the_same_id_again_unless_another_has_it() {
        let etc = tempfile::tempdir().unwrap();
        let passwd = etc.path().join("passwd");
        let id = add_web(etc.path());
        fs::remove_file(&passwd).unwrap();
        assert_eq!(add_web(etc.path()), id);
        assert_eq!(
            fs::read_to_string(etc.path().join("group")).unwrap(),
            format!("root:x:0:\nswell-web:x:{id}:\n")
        );

        fs::write(&passwd, format!("alice:x:{id}:100::/:/bin/sh")).unwrap();
        assert_ne!(add_web(etc.path()), id);
        assert_eq!(fs::read_to_string(&passwd).unwrap().lines().count(), 2);
    }

    #[test]
    fn a_name_cannot_bring_fields_or_lines_of_its_own() {
        let etc = tempfile::tempdir().unwrap();
        for name in ["swell-a:x:0", "swell-a\nb"] {
            assert!(add(etc.path(), name, "/", "/").is_err());
        }
    }
}
