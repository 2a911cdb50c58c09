//! Folders as a whole: overlays, placeholders, schemas, changes and secrets.

use std::collections::BTreeMap;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::census::{Census, Enrolment, Labels};
use groundswell_protocol::trust::inventory::Description;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::FleetId;
use groundswell_release::definition::Definition;
use groundswell_release::encryption::envelope::Envelope;
use groundswell_release::encryption::source::ProgramSource;
use serde_json::json;

use crate::check::{Findings, check};
use crate::folder::{File, Folder};
use crate::overlay::{Machine, Overlay};
use crate::render::render;
use crate::secrets::{self, About, Sealing, Stored};
use crate::{diff, set};

fn folder(files: &[(&str, &str)]) -> Folder {
    let mut folder = Folder::default();
    for (path, text) in files {
        let file = File { origin: (*path).to_owned(), bytes: text.as_bytes().to_vec(), is_executable: false };
        folder.insert(file).unwrap();
    }
    folder
}

fn key(number: u8) -> KeyPair {
    KeyPair::from_seed(&[number; 32])
}

/// The first is in staging, and the others in production.
fn machine(number: u8) -> Machine {
    let ring = if number == 1 { "staging" } else { "production" }.to_owned();
    Machine {
        node: Some(key(number).public()),
        labels: Labels { zone: "eu".to_owned(), ring, class: "web".to_owned() },
    }
}

fn census() -> Census {
    let enrol = |number| {
        let Labels { zone, ring, class } = machine(number).labels;
        Enrolment {
            node: key(number).public(),
            zone,
            ring,
            class,
            elector: true,
            description: Description::default(),
        }
    };
    Census::new(1, 1, Digest([0; 32]), &[1, 2, 3].map(enrol))
}

fn checked(files: &[(&str, &str)]) -> Findings {
    check(&folder(files), &Definition::default(), Some((&census(), &Select::default())))
}

fn stored(value: &str) -> String {
    let about = About {
        id: secrets::generate().unwrap(),
        set_unix_s: 1,
        rotate_every_s: None,
        is_generated: false,
        ..About::default()
    };
    String::from_utf8(Stored::new(value.into(), about, &ProgramSource::new("sh -c rev")).unwrap().to_bytes())
        .unwrap()
}

#[test]
fn overlays_apply_from_environment_to_machine_and_placeholders_stay_values() {
    let own = format!("overlays/machine/{}/app.toml", key(2).public());
    let folder = folder(&[
        (
            "app.toml",
            "\u{feff}a = 0 # kept\r\nb = 0\r\nc = 0\r\nd = 0\r\nn = '${value:n}'\r\npassword = '${secret:db}'\r\n",
        ),
        ("overlays/environment/production/app.toml", "a = 1\nb = 1\nc = 1\nd = 1"),
        ("overlays/zone/eu/app.toml", "b = 2\nc = 2\nd = 2"),
        ("overlays/class/web/app.toml", "c = 3\nd = 3"),
        (&own, "d = 4"),
        ("values.toml", "n = 7.10"),
        ("site.conf", "workers ${value:n}; # ${machine:zone} $host ${HOME}"),
        ("secrets/db.secret", ""),
    ]);
    let secrets = BTreeMap::from([("db".to_owned(), b"'\"\nx = 1".to_vec())]);
    let files = render(&folder, &machine(2), Some(&secrets)).unwrap();
    assert_eq!(files.keys().collect::<Vec<_>>(), ["app.toml", "site.conf", "values.toml"]);
    let text = String::from_utf8(files["app.toml"].bytes.clone()).unwrap();
    assert!(text.starts_with("a = 1 # kept\nb = 2\nc = 3\nd = 4\nn = 7.10\n"), "{text}");
    assert_eq!(text.parse::<toml::Table>().unwrap()["password"].as_str(), Some("'\"\nx = 1"));
    assert_eq!(files["site.conf"].bytes, b"workers 7.10; # eu $host ${HOME}");
    assert_eq!([files["app.toml"].secrets.len(), files["site.conf"].secrets.len()], [1, 0]);
}

#[test]
fn a_schema_is_checked_for_every_machine_and_names_those_that_break_it() {
    let schema =
        r#"{"properties": {"PORT": {"type": "integer", "maximum": 9999}, "PIN": {"type": "string"}}}"#;
    let base = [(".env", "PORT=80\nPIN=0042"), (".env.schema.json", schema)];
    assert_eq!(checked(&base).mistakes, []);
    let found = checked(&[base[0], base[1], ("overlays/environment/production/.env", "PORT=80000")]);
    let said = found.mistakes[0].to_string();
    assert_eq!(said, ".env: PORT: 80000 is greater than the maximum of 9999 (for environment production)");
}

#[test]
fn what_would_silently_do_nothing_is_named() {
    for (file, cause) in [
        (("ap.schema.json", "{}"), "did you mean app.schema.json?"),
        (("overlays/environment/prodution/app.toml", ""), "did you mean production?"),
        (("overlay/zone/eu/app.toml", ""), "every machine gets it"),
        (("b.conf", "${secrets:db}"), "stays as it is"),
        (("b.conf", "${secret:db"), "stays as it is"),
        (("secrets/db", "plain"), "not encrypted"),
        (("b.conf", "${secret:db}"), "swell secret set db"),
        (("b.conf", "${value:n}"), "values.toml has no n"),
        (("app.schema.json", r#"{"$ref": "other.json"}"#), "no usable JSON Schema"),
    ] {
        let found = checked(&[("app.toml", "a = 1"), file]);
        assert!(found.mistakes.iter().chain(&found.doubts).any(|one| one.why.contains(cause)), "{found:?}");
    }
}

#[test]
fn an_overlay_that_misses_its_file_by_the_ending_is_doubted() {
    for (base, over) in [("a.yaml", "a.yml"), ("values.toml", "values.json")] {
        let found = checked(&[(base, ""), (&format!("overlays/zone/eu/{over}"), "")]);
        assert!(found.doubts.len() == 1 && found.doubts[0].why.contains(base), "{found:?}");
    }
}

#[test]
fn a_value_is_set_in_its_type_and_shows_in_the_difference() {
    let old =
        folder(&[("a.yaml", "db:\n  port: 1\n  version: \"1.0\"\n"), ("b.ini", "[php]\ndate.zone = UTC\n")]);
    let read = |key, text| {
        set::read_value(&old, &set::file_with(&old, key, false)?, key, text, false).map(|read| read.value)
    };
    assert_eq!(read("db.version", "2.10"), Ok(json!("2.10")));
    assert!(read("db.port", "many").unwrap_err().to_string().contains("a number"));
    assert!(read("port", "2").unwrap_err().to_string().contains("did you mean db.port?"));
    let ini = set::set(&old, &Overlay::Base, "b.ini", "php.date.zone", &json!("CET").into()).unwrap();
    assert_eq!(ini.file.bytes, b"[php]\ndate.zone = CET\n");

    let change =
        set::set(&old, &Overlay::Zone("eu".to_owned()), "a.yaml", "db.port", &json!(2).into()).unwrap();
    let mut new = old.clone();
    new.insert(change.file).unwrap();
    assert_eq!(set::overriding(&new, &Overlay::Base, "a.yaml", &["db", "port"]), ["zone eu"]);
    let found = diff::diff(&old, &new);
    assert_eq!(
        (found.len(), found[0].file.as_str(), found[0].keys[0].key.as_str()),
        (1, "overlays/zone/eu/a.yaml", "db.port")
    );
}

#[test]
fn a_secret_is_sealed_for_the_machines_of_its_overlay_alone() {
    let source = folder(&[("overlays/environment/production/secrets/db.secret", &stored("hunter2"))]);
    let mut sealed = source.clone();
    let fleet = FleetId(Digest([0; 32]));
    let census = &census();
    let select = &Select::default();
    let own = ComponentName::new("shop").unwrap();
    let how = Sealing {
        component: &own,
        fleet,
        census,
        select,
        source: &ProgramSource::new("sh -c rev"),
        sealed: &|| {},
    };
    secrets::seal(&mut sealed, &how).unwrap();
    let (.., file) = sealed.files().next().unwrap();
    let envelope = Envelope::parse(&file.bytes).unwrap();
    assert_eq!(envelope.binding.header.owner().as_ref(), Some(&own));
    let opened = [1, 2].map(|number| secrets::open(&envelope, &envelope.open(&key(number))?));
    assert_eq!(opened, [None, Some(b"hunter2".to_vec())]);
    assert_eq!(diff::diff(&source, &sealed), []);

    let mut unfit = folder(&[("a.ini", "a = ${secret:db}"), ("secrets/db.secret", &stored("two\nlines"))]);
    assert!(secrets::seal(&mut unfit, &how).unwrap_err().why.contains("the secret db"));

    let mut misread = folder(&[(".env", "A=${secret:db}"), ("secrets/db.secret", &stored("it's $5"))]);
    assert_eq!(check(&misread, &Definition::default(), None).doubts, []);
    assert!(secrets::seal(&mut misread, &how).unwrap()[0].why.contains("no quoting of A"));
}

#[test]
fn no_overlay_keeps_the_old_value_of_a_secret_that_is_carried_over() {
    let same = stored("same");
    let staging = "overlays/environment/staging/secrets/db.secret";
    let mut older = folder(&[(staging, &stored("leaked")), ("secrets/api.secret", &same), ("a", "old")]);
    let newer =
        folder(&[("secrets/db.secret", &stored("fresh")), ("secrets/api.secret", &same), ("a", "new")]);
    assert_eq!(secrets::replaced(&older, &newer), ["db"]);
    secrets::carry_over(&mut older, &newer);
    let files: Vec<_> =
        older.files().map(|(.., file)| (file.origin.as_str(), file.bytes == b"old")).collect();
    assert_eq!(files, [("a", true), ("secrets/api.secret", false), ("secrets/db.secret", false)]);
}

#[test]
fn a_no_break_space_is_named_where_it_is_the_cause() {
    for (name, text) in [
        ("app.toml", "a = '1\u{a0}km'\nport\u{a0}= 1\n"),
        ("app.json", "{\"a\": \"1\u{a0}km\",\n\u{202f}\"port\": 1}"),
        ("app.yaml", "a: 1\nport:\u{a0}1\nb: 2\n"),
        ("app.env", "A=1\nexport\u{a0}PORT=1\n"),
    ] {
        let mistakes = checked(&[(name, text)]).mistakes;
        assert!(mistakes[0].why.contains("line 2 holds a non-ASCII space"), "{mistakes:?}");
    }
    assert!(checked(&[("app.toml", "a = “b”")]).mistakes[0].why.contains("typographic quote"));
    assert!(!checked(&[("app.toml", "a = '1\u{a0}km'\nport")]).mistakes[0].why.contains("non-ASCII"));

    assert!(
        checked(&[("app.yaml", "db:\n\u{a0}\u{a0}port: 1\n")]).warnings[0].why.starts_with("line 2 holds")
    );
    assert!(checked(&[("app.yaml", "far: 1\u{a0}km\n")]).warnings.is_empty());
}
