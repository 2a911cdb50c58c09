//! Parsers for arguments about roles, such as `release=2`.

use groundswell_protocol::identity::PublicKey;
use groundswell_release::nearest::nearest;
use groundswell_release::roles::KeyRole;

pub(super) fn parse_role(text: &str) -> Result<KeyRole, String> {
    if let Some(role) = KeyRole::all().find(|role| role.as_str().eq_ignore_ascii_case(text)) {
        return Ok(role);
    }
    let names: Vec<&str> = KeyRole::all().map(KeyRole::as_str).collect();
    let hint = nearest(text, &names).map(|near| format!("; did you mean `{near}`?")).unwrap_or_default();
    Err(format!("the roles are {}{hint}", names.join(", ")))
}

fn split(text: &str) -> Result<(KeyRole, &str), String> {
    let (role, rest) = text.split_once('=').ok_or("expected ROLE=VALUE, such as release=2")?;
    Ok((parse_role(role)?, rest))
}

/// Parses `ROLE=N`.
pub(super) fn parse_role_number(text: &str) -> Result<(KeyRole, u8), String> {
    let (role, number) = split(text)?;
    match number.parse() {
        Ok(number) if (1..=16).contains(&number) => Ok((role, number)),
        _ => Err(format!("{number:?} is not a number from 1 to 16")),
    }
}

/// Parses `ROLE=KEY`.
pub(super) fn parse_role_key(text: &str) -> Result<(KeyRole, PublicKey), String> {
    let (role, key) = split(text)?;
    Ok((role, key.parse().map_err(|_| "a public key is 64 hexadecimal digits".to_owned())?))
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
