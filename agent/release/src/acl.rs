//! Lets further users read a private file or directory, by an access control list as in acl(5).
//!
//! With a list, the group's bits in a file's mode show the list's mask. [`own_mode`] undoes that, so that the file
//! still counts as it was released.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};

const ATTRIBUTE: &str = "system.posix_acl_access";
/// The kernel's form, of `linux/posix_acl_xattr.h`: a version, then entries of tag, rights and id, by rising tag.
const VERSION: [u8; 4] = 2_u32.to_le_bytes();
const ENTRY_BYTES: usize = 8;
const OWNER: u8 = 0x01;
const USER: u8 = 0x02;
const GROUP: u8 = 0x04;
const MASK: u8 = 0x10;
const OTHERS: u8 = 0x20;
const NO_ID: u32 = u32::MAX;
/// Where an entry has its tag and its rights.
const TAG_OFFSET: usize = 0;
const RIGHTS_OFFSET: usize = 2;
const ID_OFFSET: usize = 4;
const MAY_READ: u8 = 0o4;
const MAY_EXECUTE: u8 = 0o1;
/// No attribute is longer, by xattr(7).
const ATTRIBUTE_BYTES_MAX: usize = 64 << 10;
/// The length of the lists of [`let_read`]. Longer ones are somebody else's.
const LIST_BYTES: usize = VERSION.len() + 5 * ENTRY_BYTES;

/// Returns the file's list, if it has the length of those that [`let_read`] makes.
fn read(path: &Path) -> Option<[u8; LIST_BYTES]> {
    let mut list = [0; LIST_BYTES];
    let length = getxattr(path, ATTRIBUTE, &mut list[..]).ok()?;
    (length == LIST_BYTES).then_some(list)
}

/// Returns `mode` without what [`let_read`] added.
pub fn own_mode(path: &Path, mode: u32) -> u32 {
    let Some(list) = read(path) else { return mode };
    let mut entries = list[VERSION.len()..].as_chunks::<ENTRY_BYTES>().0.iter();
    let Some(group) = entries.find(|entry| entry[TAG_OFFSET] == GROUP) else { return mode };

    // Clear those of the group's bits that its own entry does not grant.
    let group_bits = u32::from(group[RIGHTS_OFFSET]) << 3;
    mode & (!0o070 | group_bits)
}

/// Lets `user` read the file, and execute or enter it if its owner may. Replaces any other list.
pub fn let_read(path: &Path, mode: u32, user: u32) -> io::Result<()> {
    let [owner, group, others] =
        [6, 3, 0].map(|shift| (own_mode(path, mode) >> shift).to_le_bytes()[0] & 0o7);
    let granted = MAY_READ | (owner & MAY_EXECUTE);

    let list = encode(&[
        (OWNER, owner, NO_ID),
        (USER, granted, user),
        (GROUP, group, NO_ID),
        (MASK, group | granted, NO_ID),
        (OTHERS, others, NO_ID),
    ]);

    // A write would change the file's ctime, and so have it hashed again.
    if read(path).is_none_or(|present| present[..] != list) {
        setxattr(path, ATTRIBUTE, &list, XattrFlags::empty())?;
    }
    Ok(())
}

/// Gives a directory the mode 750, and lets these users in as well. Replaces any other list.
pub fn let_only_enter(directory: &Path, users: &BTreeSet<u32>) -> io::Result<()> {
    let granted = MAY_READ | MAY_EXECUTE;
    let mut entries = vec![(OWNER, 0o7, NO_ID)];
    entries.extend(users.iter().map(|user| (USER, granted, *user)));
    entries.extend([(GROUP, granted, NO_ID), (MASK, granted, NO_ID), (OTHERS, 0, NO_ID)]);
    Ok(setxattr(directory, ATTRIBUTE, &encode(&entries), XattrFlags::empty())?)
}

/// Returns the users that a file's list names.
pub fn named_users(path: &Path) -> BTreeSet<u32> {
    let mut list = vec![0_u8; ATTRIBUTE_BYTES_MAX];
    let length = getxattr(path, ATTRIBUTE, &mut list[..]).unwrap_or(0);
    let (entries, _) = list.get(VERSION.len()..length).unwrap_or_default().as_chunks::<ENTRY_BYTES>();
    let users = entries.iter().filter(|entry| entry[TAG_OFFSET] == USER);
    users.filter_map(|entry| entry[ID_OFFSET..].try_into().ok()).map(u32::from_le_bytes).collect()
}

fn encode(entries: &[(u8, u8, u32)]) -> Vec<u8> {
    let mut list = VERSION.to_vec();
    for &(tag, rights, id) in entries {
        list.extend([tag, 0, rights, 0].into_iter().chain(id.to_le_bytes()));
    }
    list
}
