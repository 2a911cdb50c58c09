//! Settles which component is served under a name that several claim.
//!
//! Publishing refuses a second claim, but two people may sign at the same moment, or on two sides of a split. Machines
//! learn of releases in any order, and a new one knows no history, so the rule looks at nothing but the claims.

use crate::trust::names::ComponentName;

/// A component's wish to be served under a name and a path, both in their canonical spelling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim<'a> {
    pub name: &'a str,
    pub path: &'a str,
    pub component: &'a ComponentName,
}

/// Returns the component that gets exactly this name and path: the first in the alphabet of those that claim them.
pub fn holder<'a>(claims: &[Claim<'a>], name: &str, path: &str) -> Option<&'a ComponentName> {
    let rivals = claims.iter().filter(|claim| claim.name == name && claim.path == path);
    rivals.map(|claim| claim.component).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_holder_does_not_depend_on_the_order_of_claims() {
        let [api, blog, shop] = ["api", "blog", "shop"].map(|name| ComponentName::new(name).unwrap());
        let mut claims = [
            Claim { name: "a.test", path: "", component: &shop },
            Claim { name: "a.test", path: "", component: &blog },
            Claim { name: "a.test", path: "/api", component: &api },
        ];
        for _ in 0..claims.len() {
            claims.rotate_left(1);
            assert_eq!(holder(&claims, "a.test", ""), Some(&blog));
            assert_eq!(holder(&claims, "a.test", "/api"), Some(&api));
            assert_eq!(holder(&claims, "b.test", ""), None);
        }
    }
}
