//! Finds known secrets in text: whole or in pieces, escaped, or in Base64 or hexadecimal.
//!
//! Each secret is expanded into its *forms*: the ways in which a program may print it. Every few bytes of a form, a
//! short key goes into an index. A search looks up each position of the text there, and extends a hit in both
//! directions to see whether enough of the form is present.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use data_encoding::{BASE64, BASE64_NOPAD, BASE64URL_NOPAD, HEXLOWER, HEXUPPER};

use crate::redact::secrets_in;
use crate::unescape::Plain;

/// The length of the index's keys, and of the shortest form. Shorter text would be found everywhere.
const BYTES_MIN: usize = 4;
/// The shortest piece of a form that is reported. A piece of a secret must be less likely than a whole one. White
/// space does not count.
const PIECE_MIN: usize = 12;
/// The distance between indexed places, chosen so that every piece has one.
const STRIDE: usize = PIECE_MIN - BYTES_MIN + 1;
/// How far a match is followed from an indexed place. Longer ones are found as several that overlap.
const REACH: usize = 2 * PIECE_MIN;
/// How many places of one form are indexed under the same key. More would only make a repetitive secret slow.
const REPEATS_MAX: usize = 8;
/// Of a larger secret only this much is known in encodings, and by its short lines and passwords.
const DERIVED_FROM_MAX: usize = 64 << 10;

#[derive(Default)]
pub(crate) struct Finder {
    forms: Vec<Vec<u8>>,
    index: BTreeSet<IndexEntry>,
}

/// Says that the form with the number `form` has the bytes `key` at `place`. Entries sort by their key.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct IndexEntry {
    key: [u8; BYTES_MIN],
    form: usize,
    place: usize,
}

/// Returns the secret in hexadecimal and in Base64.
fn encodings(secret: &[u8]) -> Vec<String> {
    if secret.len() < BYTES_MIN {
        return Vec::new();
    }
    let mut forms = vec![BASE64.encode(secret), HEXLOWER.encode(secret), HEXUPPER.encode(secret)];
    // Within longer text, as in `user:password`, it may begin at any of three places in a group.
    for before in 0..3 {
        let shifted = [&[0; 2][..before], secret].concat();
        // A letter holds 6 bits. Only those letters count whose bits all come from the secret.
        let own = (before * 8).div_ceil(6)..shifted.len() * 8 / 6;
        let encoded = [BASE64_NOPAD, BASE64URL_NOPAD].map(|base| base.encode(&shifted));
        forms.extend(encoded.iter().filter_map(|text| text.get(own.clone())).map(str::to_owned));
    }
    forms.retain(|text| text.len() > BYTES_MIN);
    forms
}

impl Finder {
    /// Adds all forms of a secret.
    pub(crate) fn add(&mut self, secret: &[u8]) {
        let text = String::from_utf8_lossy(secret);
        let start = &secret[..secret.len().min(DERIVED_FROM_MAX)];
        let encoded = [encodings(start), encodings(start.trim_ascii())].concat();
        let mut forms = vec![text.trim().as_bytes(), start.trim_ascii()];
        forms.extend(encoded.iter().map(String::as_bytes));
        // A program may print one line of it, or only the password of a URL.
        for line in text[..text.floor_char_boundary(DERIVED_FROM_MAX)].lines().map(str::trim) {
            forms.push(line.as_bytes());
            if line.trim_end_matches('=').contains([':', '=']) {
                forms.extend(secrets_in(line).into_iter().map(|part| line[part].as_bytes()));
            }
        }
        // What looks like an escape within a secret is undone together with those around it.
        let forms: BTreeSet<_> = forms.into_iter().flat_map(Plain::layers).map(|plain| plain.bytes).collect();
        for form in forms {
            self.add_form(form);
        }
    }

    fn add_form(&mut self, form: Vec<u8>) {
        let Some(last) = form.len().checked_sub(BYTES_MIN) else { return };
        let mut repeats = BTreeMap::new();
        for place in [last].into_iter().chain((0..last).step_by(STRIDE)) {
            let Some(&key) = form[place..].first_chunk() else { continue };
            let count = repeats.entry(key).or_insert(0);
            *count += 1;
            if *count <= REPEATS_MAX {
                self.index.insert(IndexEntry { key, form: self.forms.len(), place });
            }
        }
        self.forms.push(form);
    }

    fn entries_with(&self, key: [u8; BYTES_MIN]) -> impl Iterator<Item = &IndexEntry> {
        let first = IndexEntry { key, form: 0, place: 0 };
        let last = IndexEntry { key, form: usize::MAX, place: 0 };
        self.index.range(first..=last)
    }

    /// Returns where `text` holds secrets. The ranges may overlap, and split a character. If the text `is_cut` from a
    /// longer one, shorter pieces count at its ends.
    pub(crate) fn find(&self, text: &[u8], is_cut: bool) -> Vec<Range<usize>> {
        let mut found: Vec<Range<usize>> = Vec::new();
        if self.forms.is_empty() {
            return found;
        }
        for plain in Plain::layers(text) {
            for (at, key) in plain.bytes.windows(BYTES_MIN).enumerate() {
                let Some(key) = key.first_chunk() else { continue };
                for entry in self.entries_with(*key) {
                    let piece = piece_at(&plain.bytes, at, &self.forms[entry.form], entry.place, is_cut);
                    let Some(piece) = piece.map(|piece| plain.origin(&piece)) else { continue };
                    match found.last_mut() {
                        Some(last) if last.contains(&piece.start) => last.end = last.end.max(piece.end),
                        _ => found.push(piece),
                    }
                }
            }
        }
        found
    }
}

/// What `text` around `at` has in common with `form` around `place`, if that is enough.
fn piece_at(text: &[u8], at: usize, form: &[u8], place: usize, is_cut: bool) -> Option<Range<usize>> {
    let is_same = |(in_text, in_form): &(&u8, &u8)| in_text == in_form;
    let before =
        text[..at].iter().rev().zip(form[..place].iter().rev()).take(REACH).take_while(is_same).count();
    let after = text[at..].iter().zip(&form[place..]).take(REACH).take_while(is_same).count();
    let piece = &text[at - before..at + after];

    let has_start = before == place || (is_cut && before == at);
    let has_end = place + after == form.len() || (is_cut && at + after == text.len());
    let is_long = piece.iter().filter(|byte| !byte.is_ascii_whitespace()).count() >= PIECE_MIN;
    ((has_start && has_end) || is_long).then_some(at - before..at + after)
}
