//! Tests of reading the configuration.

use super::*;
use groundswell_release::definition::SwitchMode;

fn parse(text: &str) -> Result<Config, Vec<Diagnostic>> {
    Config::parse(text, Path::new("/etc/swell"))
}

/// Returns the mistakes as the operator sees them.
#[track_caller]
fn mistakes(text: &str) -> String {
    format_errors(&parse(text).expect_err(text))
}

#[test]
fn paths_are_relative_to_the_file() {
    let config = parse("data = 'data'\nfleet = 'fleet.bundle'\n").expect("valid");
    assert_eq!(config.socket, Path::new("/etc/swell/data/agent.sock"));
    assert_eq!(config.fleet, Path::new("/etc/swell/fleet.bundle"));
}

#[test]
fn fleet_id_ignores_case_and_surrounding_whitespace() {
    let id = "AB".repeat(32);
    let config = parse(&format!("data = 'd'\nfleet = 'f'\nfleet_id = ' {id}'\n")).expect("valid");
    assert_eq!(config.fleet_id.map(|id| id.0.to_string()), Some(id.to_lowercase()));
    let error = mistakes("data = 'd'\nfleet = 'f'\nfleet_id = 'shop'\n");
    assert!(error.contains("line 3") && error.contains("swell fleet show"), "{error}");
}

#[test]
fn an_unknown_field_is_refused_with_the_nearest_known_one() {
    let error = mistakes("data = 'd'\nfleet = 'f'\nbotstrap = []\n");
    assert!(error.contains("did you mean `bootstrap`?"), "{error}");
}

#[test]
fn a_budget_without_a_unit_and_a_folder_below_a_heading_are_explained() {
    for (line, todo) in
        [("monthly_budget = '50'", "like \"50 MB\""), ("import_from = ['/media']", "above the first")]
    {
        let error = mistakes(&format!("data = 'd'\nfleet = 'f'\n[device]\n{line}\n"));
        assert!(error.contains(todo), "{error}");
    }
}

#[test]
fn an_authority_has_one_binding_however_its_url_is_spelled() {
    let section = |url: &str| format!("[[acme_binding]]\nauthority='{url}'\nkey_id='a'\nhmac_key='sesame'\n");
    let text = format!("data='d'\nfleet='f'\n{}", section("https://CA.test:443/dir"));
    assert_eq!(parse(&text).expect("valid").acme_bindings[0].authority, "https://ca.test/dir");
    let error = mistakes(&format!("{text}{}", section("https://ca.test/dir")));
    assert!(error.contains("has a binding already") && !error.contains("sesame"), "{error}");
}

#[test]
fn duplicate_component_is_rejected() {
    let text = "data='d'\nfleet='f'\n[[component]]\nname='web'\n[[component]]\nname='web'\n";
    assert!(mistakes(text).contains("configured twice"));
}

#[test]
fn string_in_run_is_a_program_without_arguments() {
    let with_run = |run: &str| format!("data='d'\nfleet='f'\n[[component]]\nname='web'\nrun={run}\n");
    assert_eq!(parse(&with_run("'./server'")).expect("valid").components[0].run, ["./server"]);
    let error = mistakes(&with_run("'./server --port 80'"));
    assert!(error.contains(r#"run = ["./server", "--port", "80"]"#), "{error}");
    assert!(mistakes(&with_run("7")).contains("`run` must be a list of strings"));
}

#[test]
fn field_from_another_tool_suggests_the_equivalent() {
    for (field, todo) in [
        ("runAs='www-data'", "`user`"),
        ("WorkingDirectory='/srv'", "$STATE_DIRECTORY"),
        ("port=80", "`listen`"),
        ("env={}", "`environment`"),
        ("ExecStart='x'", "`run`"),
    ] {
        let text = format!("data='d'\nfleet='f'\n[[component]]\nname='web'\nrun=['./s']\n{field}\n");
        let error = mistakes(&text);
        assert!(error.contains(todo) && !error.contains("did you mean"), "{error}");
    }
}

#[test]
fn services_that_open_their_own_ports_are_switched_in_turn() {
    let text = "data='d'\nfleet='f'\n[[component]]\nname='web'\nrun=['./s']\n";
    assert_eq!(parse(text).expect("valid").components[0].resolve(None).switch_mode(), SwitchMode::InTurn);
    let text = format!("{text}listen=['127.0.0.1:80']\n");
    assert_eq!(parse(&text).expect("valid").components[0].resolve(None).switch_mode(), SwitchMode::Overlap);
}

#[test]
fn reading_a_file_resolves_paths_against_its_directory() {
    let _ = Config::read(Path::new("no such agent.toml")).expect_err("not there");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("agent.toml");
    std::fs::write(&path, "data='d'\nfleet='f'\n").expect("written");
    assert_eq!(Config::read(&path).expect("valid").data, directory.path().join("d"));
}

#[test]
fn a_zero_cap_is_refused() {
    let text = "data='d'\nfleet='f'\nupload_bytes_per_second=0\n";
    assert!(mistakes(text).contains("must not be 0"));
}

#[test]
fn caps_are_set_in_one_place_and_an_unknown_field_has_its_hint() {
    let text = "data='d'\nfleet='f'\nupload_bytes_per_second=5000\n[transfer]\ndownload='1 MB/s'\n";
    assert!(mistakes(text).contains("set twice"));
    let caps = parse(text.replacen("upload_bytes_per_second=5000", "", 1).as_str()).expect("valid");
    assert_eq!(caps.transfer.caps_at(0).download_bytes_per_second, Some(1_000_000));
    let error = mistakes("data='d'\nfleet='f'\n[transfer]\nuplaod='1 MB/s'\n");
    assert!(error.contains("did you mean `upload`?"), "{error}");
}

#[test]
fn all_errors_are_reported_together_with_their_lines() {
    let text = "\
data = 'd'
botstrap = []
listen = ['localhost:1', '/ip4/0.0.0.0/tcp/7946', 'here']
metrics = 9746

[component]
name = 'web'

[transfer]
uplaod = '1 MB/s'
download = 'fast'
";
    let message = mistakes(text);
    let lines: Vec<&str> = message.lines().skip(1).map(str::trim).collect();
    let expected = [
        "`fleet` is missing",
        "line 2: `botstrap` is not known here: did you mean `bootstrap`?",
        "line 3: ",
        "line 3: ",
        "line 4: this is not an address with a port",
        "line 6: this is a list of tables",
        "line 10: `uplaod` is not known here: did you mean `upload`?",
        "line 11: ",
    ];
    assert_eq!(lines.len(), expected.len(), "{message}");
    for (line, expected_text) in lines.iter().zip(expected) {
        assert!(line.starts_with(expected_text), "{line:?} should begin with {expected_text:?}");
    }
}

#[test]
fn a_mistake_in_one_component_hides_none_in_another() {
    let text =
        "data='d'\nfleet='f'\n[[component]]\nname='Web'\n[[component]]\nname='b'\nrun=7\n[[component]]\n";
    let message = mistakes(text);
    for line in ["line 4: component names are", "line 7: ", "line 8: `name` is missing"] {
        assert!(message.contains(line), "no {line:?} in {message}");
    }
    assert_eq!(message.lines().count(), 4, "{message}");
}

#[test]
fn type_mismatches_are_described_in_toml_terms() {
    let component = "data='d'\nfleet='f'\n[[component]]\nname='web'\nrun='./s'\n";
    for (line, message) in [
        (
            "ready={ settle_ms = '200' }",
            "expected a whole number without quotes, like 200, and found \"200\"",
        ),
        ("ready={}", "exactly one setting belongs between these braces"),
        ("ready={ settle_ms = 1, notify_within_ms = 2 }", "exactly one setting"),
        ("grace_ms=-1", "expected a whole number without quotes, like 200, and found -1"),
        ("listen='0.0.0.0:80'", "expected a list in brackets, like [\"0.0.0.0:80\"], and found"),
        ("listen=['/ip4/0.0.0.0/tcp/7946']", "this is an address for peers"),
        ("environment='A=1'", "expected a table, like { NAME = \"value\" }"),
        ("bootstrap=[]", "`bootstrap` is not known here: it belongs above the first heading"),
    ] {
        let error = mistakes(&format!("{component}{line}\n"));
        assert!(error.starts_with(&format!(": line 6: {message}")), "{line}: {error}");
    }
    for (line, message) in [
        (
            "metrics='localhost:47119'",
            "write an IP address and a port, like \"127.0.0.1:9746\" (localhost is",
        ),
        ("run='./s'", "it belongs below a heading [[component]]"),
        ("store_bytes_max='much'", "is not a size"),
    ] {
        let error = mistakes(&format!("data='d'\nfleet='f'\n{line}\n"));
        assert!(error.starts_with(": line 3: ") && error.contains(message), "{line}: {error}");
    }
    let error = mistakes("fleet='f'\n[[component]]\nname='web'\ndata='d'\n");
    assert!(error.contains("`data` is missing") && error.contains("belongs above"), "{error}");
}

#[test]
fn typographic_quotes_are_pointed_out() {
    let message = mistakes("data='d'\nfleet=“f”\n");
    assert!(message.contains("line 2: this is not valid TOML") && message.contains("write \""), "{message}");
    assert!(mistakes("data\u{a0}='d'\n").contains("a non-ASCII space"));
}

#[test]
fn a_file_reads_the_same_in_every_encoding() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("agent.toml");
    let text = "data='dätä'\r\nfleet='f'\r\n";
    let wide: Vec<u8> = [0xFEFF].into_iter().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
    for bytes in [text.as_bytes().to_vec(), wide] {
        std::fs::write(&path, bytes).expect("written");
        assert_eq!(Config::read(&path).expect("valid").data, directory.path().join("dätä"));
    }
}

#[test]
fn invalid_log_level_is_rejected() {
    let error = mistakes("data='d'\nfleet='f'\n[log]\nlevel='inof'\n");
    assert!(error.contains("line 4") && error.contains("did you mean \"info\""), "{error}");
    assert!(parse("data='d'\nfleet='f'\n[log]\nlevel=' '\n").is_err());
    assert_eq!(parse("data='d'\nfleet='f'\n[log]\nformat='json'\n").expect("valid").log.level, "info");
}

#[test]
fn a_bootstrap_address_needs_a_peer_id() {
    let error = mistakes("data='d'\nfleet='f'\nbootstrap=['/ip4/127.0.0.1/tcp/1']\n");
    assert!(error.contains("line 3") && error.contains("has no peer id"), "{error}");
}

#[test]
fn bad_addresses_are_named() {
    let error = mistakes("data='d'\nfleet='f'\nlisten=['localhost:1']\n");
    assert!(error.contains("localhost:1"), "{error}");
}

#[test]
fn the_limit_of_the_store_is_a_size_or_any_number_of_bytes() {
    for (text, bytes) in [("'2 GiB'", 2 << 30), ("0", 0), ("9_223_372_036_854_775_807", u64::MAX / 2)] {
        let config = parse(&format!("data='d'\nfleet='f'\nstore_bytes_max={text}\n")).unwrap();
        assert_eq!(config.store_bytes_max, Some(bytes));
    }
}
