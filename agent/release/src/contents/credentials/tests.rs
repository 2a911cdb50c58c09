//! Folders, images and definitions with credentials in them, and with what only looks like one.

use std::fs;
use std::io::Write;

use data_encoding::BASE64;
use serde_json::json;

use super::*;
use crate::image::{CONFIG_FILE, Image, layer_file, sha256};
use crate::problem::Problem;

fn pem() -> String {
    format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", "Ab1+".repeat(16))
}

fn judge(path: &str, content: impl AsRef<[u8]>) -> Option<Credential> {
    let content = content.as_ref();
    Credential::of(Path::new(path), &read_searched(content, content.len() as u64).unwrap())
}

/// Returns the files that stay out of a tree with these files.
fn screened(files: &[(&str, &str)], named: &[&str]) -> Result<Vec<String>, Problem> {
    let tree = tempfile::tempdir().unwrap();
    for (path, content) in files {
        let path = tree.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
    let wishes = Wishes::within(tree.path(), tree.path(), named.iter().map(PathBuf::from).collect());
    Ok(screen(tree.path(), &wishes)?.into_iter().map(|found| found.path).collect())
}

#[test]
fn a_private_key_is_found_under_any_name_and_in_any_form() {
    let pem = pem();
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), Default::default());
    gzip.write_all(pem.as_bytes()).unwrap();
    let letters = "Ab1".repeat(15);
    let forms: [Vec<u8>; 11] = [
        pem.clone().into(),
        pem.replace("PRIVATE KEY", "PGP PRIVATE KEY BLOCK").into(),
        format!("{}const key = {};", "// filler\n".repeat(20_000), json!(pem)).into(),
        format!("key = \"{}\"", pem.replace('\n', "\\n\" +\n  \"")).into(),
        format!("tls.key: {}", BASE64.encode(pem.as_bytes())).into(),
        format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("PrivateKey = {letters:.43}=").into(),
        json!({ "kty": "EC", "d": letters }).to_string().into(),
        b"\x30\x06\x02\x01\x00\x30\x01\x00".into(),
        [&[0; 512], pem.as_bytes()].concat(),
        gzip.finish().unwrap(),
    ];
    for (index, form) in forms.iter().enumerate() {
        assert!(judge("public/notes.txt", form).is_some(), "form {index}");
    }
    assert_eq!(judge("session.key", &letters), Some(Credential::Key));
    assert_eq!(judge("app.js", format!("auth: 'ghp_{letters}'")), Some(Credential::Embedded));
    assert_eq!(judge("secrets.yml", "db:\n  password: hunter2"), Some(Credential::Embedded));
}

#[test]
fn a_copy_of_a_customary_file_is_one_too() {
    for name in [".env copy", ".env (1)", "env.production", ".my.cnf"] {
        assert_eq!(judge(name, "DB_PASSWORD=Zq8hunter2"), Some(Credential::Customary), "{name}");
    }
    assert_eq!(judge("env.py", "DB_PASSWORD=read()"), None);
}

#[test]
fn what_is_public_is_no_credential() {
    let pem = pem();
    let harmless: [(&str, Vec<u8>); 9] = [
        ("ca.pem", pem.replace("PRIVATE KEY", "CERTIFICATE").into()),
        ("parser.js", "'-----BEGIN PRIVATE KEY-----' + body".into()),
        ("truststore.jks", b"\xfe\xed\xfe\xed\0\0\0\x02".into()),
        ("libtls.so", [b"\x7fELF\0", pem.as_bytes()].concat()),
        ("README.md", format!("ghp_{} AKIAIOSFODNN7EXAMPLE", "x".repeat(36)).into()),
        ("index.html", "?X-Amz-Credential=AKIAIOSFODNN7ABCDEFG%2F".into()),
        ("build.sh", "echo $npm_package_config_the_longest_name_of_an_option".into()),
        ("en.json", r#"{ "password": "Password" }"#.into()),
        (".env.example", "PASSWORD=change-me".into()),
    ];
    for (path, content) in harmless {
        assert_eq!(judge(path, content), None, "{path}");
    }
    for package in ["web/node_modules/a", ".packages/3.13/a", ".runtime/lib", "vendor/github.com/a"] {
        assert_eq!(judge(&format!("{package}/key.pem"), &pem), None, "{package}");
        assert_eq!(judge(&format!("{package}/.env"), "A=1"), None, "{package}");
    }
    assert!(judge("vendor/key.pem", &pem).is_some() && judge("node_modules/key.pem", &pem).is_some());
}

#[test]
fn what_no_program_needs_stays_out_and_anything_else_is_refused() {
    let pem = pem();
    let lock = "https://me:hunter2@index.test/a.tgz";
    let needless = [
        (".env", "PORT=1"),
        (".envs/.live/.web", "SECRET_KEY=hunter2"),
        ("home/.aws/credentials", ""),
        ("id_ed25519", &pem),
        ("package-lock.json", lock),
        ("test/key.pem", &pem),
    ];
    assert_eq!(screened(&needless, &[]).unwrap(), needless.map(|(path, _)| path));
    for file in [("tls.pem", pem.as_str()), ("package.json", lock)] {
        let refused = screened(&[file], &[]).unwrap_err();
        assert!(
            refused.why.ends_with(file.0) && refused.todo.contains(&format!("`!/{}`", file.0)),
            "{refused}"
        );
    }
}

#[test]
fn only_a_name_asks_for_a_credential() {
    let pem = pem();
    let with_line = |line| screened(&[("tls/key.pem", &pem), (".swellignore", line)], &[]);
    for line in ["!/tls/key.pem", "!key.pem", "!tls/key*", "key.pem"] {
        assert!(with_line(line).unwrap().is_empty(), "{line}");
    }
    for line in ["!*.pem", "!tls", "!tls/*", "!tls/**"] {
        assert!(with_line(line).is_err(), "{line}");
    }

    assert!(screened(&[("tls/key.pem", &pem)], &["./tls/key.pem"]).unwrap().is_empty());
    assert!(screened(&[("tls/key.pem", &pem)], &[".", "tls"]).is_err());
    assert!(screened(&[("server.js", &format!("key = `{pem}`"))], &["server.js"]).is_err());
}

#[test]
fn a_login_for_packages_is_found_unless_a_variable_holds_it() {
    let large = format!("{}resolved \"https://me:VALUE@index.test/a.tgz\"", "# filler\n".repeat(10_000));
    for (path, content) in [
        (".npmrc", "//index.test/:_password=VALUE"),
        (".npmrc", "_auth = VALUE"),
        (".yarnrc", r#""//index.test/:_authToken" "VALUE""#),
        (".yarnrc.yml", "npmScopes:\n  shop:\n    npmAuthIdent: 'me:VALUE'"),
        ("bunfig.toml", r#"shop = { token = "VALUE", url = "https://index.test" }"#),
        ("pip.conf", "index-url = https://me:VALUE@index.test"),
        ("requirements/prod.txt", "git+https://VALUE:x-oauth-basic@git.test/a@v1"),
        ("base.txt", "--extra-index-url http://me:VALUE@index.test:8080/simple"),
        ("Pipfile", "url = 'https://me:VALUE@index.test'"),
        ("pyproject.toml", "[[tool.pdm.source]]\npassword = 'VALUE'"),
        ("node_modules/.pnpm/lock.yaml", r#""https://me:VALUE@index.test/a.tgz""#),
        ("yarn.lock", large.as_str()),
    ] {
        assert_eq!(
            judge(path, content.replace("VALUE", "hunter2")),
            Some(Credential::PackageLogin),
            "{path}"
        );
        for variable in ["${TOKEN}", "${NPM_TOKEN:-}"] {
            assert_eq!(judge(path, content.replace("VALUE", variable)), None, "{path}: {variable}");
        }
    }
    let harmless = "https://index.test:4873/@shop/a git+ssh://git@git.test postgres://test:test@localhost";
    assert_eq!(judge("package.json", harmless), None);
}

#[test]
fn settings_are_judged_by_their_values() {
    for (path, content) in [
        (".env", "export DB_PW=VALUE"),
        ("nginx.conf", "proxy_pass http://shop:VALUE@api; set $key ${secret:key};"),
        ("app.toml", "db = { user = 'shop', password = 'VALUE' }"),
        ("app.json", r#"{"db":{"apiKey":"VALUE"}}"#),
        ("app.yaml", "brokers:\n  - amqp://shop:VALUE@queue"),
    ] {
        let judge =
            |value| Credential::of_settings(Path::new(path), content.replace("VALUE", value).as_bytes());
        assert!(judge("hunter2").is_some(), "{path}");
        assert_eq!(judge("${secret:db}"), None, "{path}");
    }
}

#[test]
fn a_definition_may_have_no_password() {
    let definition = "
        [environment]
        DB_PW = 'hunter2'
        DB = 'Server=db;Password=hunter2'
        PASSWORD_MIN_LENGTH = '8'
        DB_PASSWORD = '${secret:db}'
        DATABASE_URL = 'postgres://shop:${secret:db}@db/shop'
        PRIVATE_KEY = '/etc/ssl/web.key'
        NEXT_PUBLIC_MAPS_API_KEY = 'abc'
        CACHE_KEY = 'v1'
        [processes.worker]
        environment.QUEUE = 'redis://:hunter2@cache'";
    assert_eq!(passwords_in_definition(definition), ["DB", "DB_PW", "QUEUE"]);
}

/// Makes an image of steps, each with the path of the key that its layer has, and returns why it is refused.
fn image_refusal(steps: &[(&str, Option<&str>)]) -> Option<String> {
    let folder = tempfile::tempdir().unwrap();
    let mut layers = Vec::new();
    for path in steps.iter().filter_map(|(_, path)| *path) {
        let mut header = tar::Header::new_gnu();
        header.set_size(pem().len() as u64);
        let mut tar = tar::Builder::new(Vec::new());
        tar.append_data(&mut header, path, pem().as_bytes()).unwrap();
        let layer = tar.into_inner().unwrap();
        fs::write(folder.path().join(layer_file(layers.len())), &layer).unwrap();
        layers.push(format!("sha256:{}", sha256(&layer)));
    }
    let history: Vec<_> = steps
        .iter()
        .map(|(line, path)| json!({ "created_by": line, "empty_layer": path.is_none() }))
        .collect();
    let config = json!({ "history": history, "rootfs": { "diff_ids": layers } });
    fs::write(folder.path().join(CONFIG_FILE), config.to_string()).unwrap();
    fs::write(folder.path().join(".swellignore"), "!/app/meant.pem").unwrap();

    let image = Image::open(folder.path(), "").unwrap();
    screen_image(&image, &Wishes::of(folder.path())).err().map(|refused| refused.why)
}

#[test]
fn an_image_is_judged_by_what_its_own_steps_have_added() {
    let on_base = |step: &str, path| {
        let base = [("ADD base.tar /", Some("opt/demo.pem")), ("/bin/sh -c #(nop)  CMD [\"sh\"]", None)];
        image_refusal(&[base[0], base[1], (step, Some(path)), ("CMD [\"serve\"]", None)])
    };
    assert!(on_base("COPY . . # buildkit", "app/tls.pem").unwrap().ends_with(": app/tls.pem"));
    assert!(on_base("RUN openssl genrsa -out /srv/key", "srv/key").is_some());
    assert!(on_base(&format!("RUN |1 TOKEN=npm_{} npm ci", "a1".repeat(18)), "usr/lib/a").is_some());
    assert_eq!(on_base("COPY tls.pem /etc/ # buildkit", "etc/tls.pem"), None);
    assert_eq!(on_base("COPY . . # buildkit", "app/meant.pem"), None);
    assert_eq!(on_base("RUN npm ci", "app/node_modules/a/key.pem"), None);
}
