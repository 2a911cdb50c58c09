//! Expands `$NAME` and `${NAME}` in the values of a `.env` file, as Compose does.
//!
//! Where Compose would insert nothing, or a value from the operator's shell, the file is refused.

use std::collections::{BTreeMap, BTreeSet};

const DEPTH_MAX: usize = 16;
/// A few lines that each repeat the one before could otherwise fill the memory.
const BYTES_MAX: usize = 1 << 20;

/// A value of a `.env` file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Expanded {
    pub text: String,
    /// The values of these variables are part of it, directly or through others.
    pub sources: BTreeSet<String>,
}

/// No variant has a name, since what follows a `$` may be the rest of a password.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadReference {
    #[error("its $ names a variable to which no earlier line gives a value: add that line")]
    Unset,
    #[error("its $ names a variable that Compose would take from your shell: write out the value")]
    FromShell,
    #[error("its ${{ begins no ${{NAME}} or ${{NAME:-default}}: correct that")]
    Malformed,
    #[error("its references are nested too deeply, or make it too long: write out the value")]
    TooLarge,
}

/// What a reference can name.
pub(super) struct Scope<'a> {
    pub(super) earlier: &'a BTreeMap<String, Expanded>,
    pub(super) shell: &'a dyn Fn(&str) -> Option<String>,
}

impl Scope<'_> {
    pub(super) fn expand(&self, template: &str) -> Result<Expanded, BadReference> {
        let mut expanded = Expanded::default();
        self.append(template, 0, &mut expanded)?;
        Ok(expanded)
    }

    fn append(&self, template: &str, depth: usize, out: &mut Expanded) -> Result<(), BadReference> {
        if depth > DEPTH_MAX {
            return Err(BadReference::TooLarge);
        }
        let mut rest = template;
        while let Some((before, after)) = rest.split_once('$') {
            out.text += before;
            if let Some(braced) = after.strip_prefix('{') {
                let end = closing_brace(braced).ok_or(BadReference::Malformed)?;
                self.append_braced(&braced[..end], depth, out)?;
                rest = &braced[end + 1..];
                continue;
            }

            let (name, after_name) = split_name(after);
            if name.is_empty() {
                out.text.push('$');
                rest = after.trim_prefix('$');
            } else {
                self.append_value(name, out)?;
                rest = after_name;
            }
        }
        out.text += rest;
        Ok(())
    }

    /// Appends what stands between the braces of a reference.
    fn append_braced(&self, inside: &str, depth: usize, out: &mut Expanded) -> Result<(), BadReference> {
        let (name, modifier) = split_name(inside);
        if name.is_empty() {
            return Err(BadReference::Malformed);
        }
        if modifier.is_empty() {
            return self.append_value(name, out);
        }

        // After a colon, an empty value counts as none.
        let accepts_empty = !modifier.starts_with(':');
        let is_set = self.find(name)?.is_some_and(|value| accepts_empty || !value.text.is_empty());
        match modifier.trim_prefix(':').split_at_checked(1) {
            Some(("-" | "?", _)) if is_set => self.append_value(name, out),
            Some(("-", default)) => self.append(default, depth + 1, out),
            Some(("?", _)) => Err(BadReference::Unset),
            Some(("+", replacement)) if is_set => self.append(replacement, depth + 1, out),
            Some(("+", _)) => Ok(()),
            _ => Err(BadReference::Malformed),
        }
    }

    fn append_value(&self, name: &str, out: &mut Expanded) -> Result<(), BadReference> {
        let value = self.find(name)?.ok_or(BadReference::Unset)?;
        if out.text.len() + value.text.len() > BYTES_MAX {
            return Err(BadReference::TooLarge);
        }
        out.text += &value.text;
        out.sources.insert(name.to_owned());
        out.sources.extend(value.sources.iter().cloned());
        Ok(())
    }

    fn find(&self, name: &str) -> Result<Option<&Expanded>, BadReference> {
        let written = self.earlier.get(name);
        if let Some(in_shell) = (self.shell)(name)
            && written.is_none_or(|written| written.text != in_shell)
        {
            return Err(BadReference::FromShell);
        }
        Ok(written)
    }
}

/// Splits off the name that `text` begins with, which may be empty.
fn split_name(text: &str) -> (&str, &str) {
    if text.starts_with(|first: char| first.is_ascii_digit()) {
        return ("", text);
    }
    let end = text.find(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// Finds the brace that closes the one before `text`.
fn closing_brace(text: &str) -> Option<usize> {
    let mut open = 0;
    for (at, letter) in text.char_indices() {
        match letter {
            '{' => open += 1,
            '}' if open == 0 => return Some(at),
            '}' => open -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use crate::formats::{EnvFileError, read_variables};

    /// Returns the value of `X=written`, or why it is refused.
    fn read(written: &str) -> Result<String, EnvFileError<Infallible>> {
        let text = format!("Z=zero\nZ=one\nEMPTY=\nUSER=shop\nLANG=C\nX={written}\nZ=two\nLATER=1\n");
        let shell = |name: &str| ["HOME", "USER", "LANG"].contains(&name).then(|| "C".to_owned());
        read_variables(&text, |_| Ok(()), &shell).map(|variables| variables["X"].text.clone())
    }

    /// The results are those of `docker compose config`.
    #[test]
    fn references_mean_what_they_mean_in_compose() {
        for (written, value) in [
            ("$Z/x ${Z}x \"$LANG\"", "one/x onex \"C\""),
            (r#""a\$Z \\$Z $\$Z \${Z}""#, r"a$Z \one $one ${Z}"),
            (r"a\$Z", r"a\one"),
            ("'$$ $Z ${'", "$$ $Z ${"),
            ("a$$b $1 $ $- $", "a$b $1 $ $- $"),
            ("${NONE:-d ${Z}} ${NONE:-{a}}x ${Z:-a}b}", "d one {a}x oneb}"),
            ("${EMPTY-d}|${EMPTY:-d}|${Z:+y}|${EMPTY+y}|${EMPTY:+y}|${NONE+y}", "|d|y|y||"),
            ("${Z:-${NONE}}-${Z:?x}", "one-one"),
        ] {
            assert_eq!(read(written).as_deref(), Ok(value), "{written}");
        }
    }

    #[test]
    fn what_compose_would_drop_or_take_from_the_shell_is_refused_without_being_quoted() {
        let deep = "${NONE:-".repeat(100) + &"}".repeat(100);
        for written in [
            "pa$sesame",
            "${LATER}",
            "${EMPTY:?x}",
            "$HOME",
            "${USER}",
            "${Z",
            "${}",
            "${secret:sesame}",
            &deep,
        ] {
            let why = read(written).unwrap_err().to_string();
            assert!(why.starts_with("line 6: ") && !why.contains("sesame"), "{written}: {why}");
        }
    }
}
