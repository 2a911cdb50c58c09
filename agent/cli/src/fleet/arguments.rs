//! Parsers for arguments such as `release=2` and `zone=rack-7`.

use groundswell_protocol::identity::PublicKey;
use groundswell_protocol::trust::census::Labels;
use groundswell_protocol::trust::names::is_label;

use groundswell_release::nearest::nearest;
use groundswell_release::roles::KeyRole;

pub(super) fn parse_role(text: &str) -> Result<KeyRole, String> {
    let names: Vec<&str> = KeyRole::all().map(KeyRole::as_str).collect();
    KeyRole::all().find(|role| role.as_str().eq_ignore_ascii_case(text)).ok_or_else(|| {
        let hint = nearest(text, &names).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
        format!("the roles are {}{hint}", names.join(", "))
    })
}

fn split(text: &str) -> Result<(KeyRole, &str), String> {
    let (role, rest) = text.split_once('=').ok_or("expected ROLE=VALUE, such as release=2")?;
    Ok((parse_role(role)?, rest))
}

/// `ROLE=N`.
pub(super) fn parse_role_number(text: &str) -> Result<(KeyRole, u8), String> {
    let (role, number) = split(text)?;
    match number.parse() {
        Ok(number) if (1..=16).contains(&number) => Ok((role, number)),
        _ => Err(format!("{number:?} is not a number from 1 to 16")),
    }
}

/// `ROLE=KEY`.
pub(super) fn parse_role_key(text: &str) -> Result<(KeyRole, PublicKey), String> {
    let (role, key) = split(text)?;
    Ok((role, key.parse().map_err(|_| "a public key is 64 hexadecimal digits".to_owned())?))
}

pub fn parse_label(text: &str) -> Result<String, String> {
    Some(text.trim().to_owned())
        .filter(|label| is_label(label))
        .ok_or_else(|| "it must be 1 to 64 bytes without spaces".to_owned())
}

/// `zone=Z,ring=R,class=C`, or some of them. An empty value changes nothing.
#[derive(Clone, Debug, Default)]
pub struct LabelChanges([Option<String>; 3]);

impl std::str::FromStr for LabelChanges {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (mut changes, text) = (Self::default(), text.replace(" = ", "="));
        for pair in text.split([',', ';']).flat_map(str::split_whitespace) {
            let (key, value) = pair.split_once('=').ok_or("write labels like zone=rack-7,ring=production")?;
            let key = if key.eq_ignore_ascii_case("environment") { "ring" } else { key };
            let index = ["zone", "ring", "class"].iter().position(|known| known.eq_ignore_ascii_case(key));
            changes.0[index.ok_or_else(|| format!("the labels are zone, ring and class, not {key:?}"))?] =
                (!value.is_empty()).then(|| parse_label(value)).transpose()?;
        }
        Ok(changes)
    }
}

impl LabelChanges {
    pub fn apply(&self, Labels { zone, ring, class }: &mut Labels) {
        for (label, change) in [zone, ring, class].into_iter().zip(&self.0) {
            if let Some(change) = change {
                label.clone_from(change);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_and_numbers_are_parsed_with_hints() {
        assert_eq!(parse_role_number("Emergency=2"), Ok((KeyRole::Emergency, 2)));
        assert!(parse_role_number("relase=2").expect_err("a typing error").contains("`release`"));
        for text in ["release", "release=", "release=0", "release=17", "release=x", "=1"] {
            assert!(parse_role_number(text).is_err(), "{text}");
        }
        assert!(parse_role_key("root=12").is_err());
    }
}
