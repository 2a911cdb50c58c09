//! The guard, run by Python against a stand-in for `django.conf`; and the projects that get none.

use std::process::Command;

use super::*;

const COMMITTED: &str =
    "DEBUG = True\nSECRET_KEY = ('django-insecure-0123'\n  '456789')\nSIMPLE_JWT = {'K': SECRET_KEY}";
const SAFE: &str = "import os\nSECRET_KEY = os.environ['KEY']";
const CONF: &str = "
import importlib
class Settings:
    DEBUG, ALLOWED_HOSTS, MIDDLEWARE, SIMPLE_JWT = False, [], [], {}
    def __init__(self, name):
        self.SETTINGS_MODULE = name
        vars(self).update({k: v for k, v in vars(importlib.import_module(name)).items() if k.isupper()})
class LazySettings:
    configure = None";

fn project(settings: &str) -> tempfile::TempDir {
    let tree = tempfile::tempdir().unwrap();
    for (path, text) in [
        ("manage.py", "import django"),
        ("shop/wsgi.py", ""),
        ("shop/settings.py", settings),
        (".packages/any/django/conf/__init__.py", CONF),
    ] {
        let path = tree.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }
    tree
}

fn definition() -> Definition {
    Definition::parse("run = ['gunicorn', 'shop.wsgi']").unwrap()
}

/// Returns what the settings come to on a machine, or why they do not load.
fn loaded(settings: &str, variables: &[(&str, &str)]) -> String {
    let tree = project(settings);
    guard_program(tree.path(), &definition()).unwrap();
    let script = "import site; site.addsitedir('.packages/any'); site.addsitedir('.swell-django')
from django.conf import Settings
s = Settings('shop.settings')
print(s.DEBUG, s.SECRET_KEY, *s.SIMPLE_JWT.values(), *s.MIDDLEWARE, end='')";
    let mut python = Command::new("python3");
    let output = python
        .args(["-Bc", script])
        .envs(variables.iter().copied())
        .current_dir(tree.path())
        .output()
        .unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn debug_mode_ends_and_a_committed_key_is_replaced() {
    let generated = (KEY_VARIABLE, "generated");
    assert_eq!(loaded(COMMITTED, &[generated]), "False generated generated");
    assert_eq!(loaded(COMMITTED, &[generated, (DEBUG_CONSENT, "1")]), "True generated generated");
    assert!(loaded(COMMITTED, &[]).contains("GENERATED_SECRET_KEY --generate"));
    assert_eq!(loaded(SAFE, &[generated, ("KEY", "given")]), "False given");
    assert_eq!(loaded("import os\nSECRET_KEY = os.getenv('KEY', 'dev')", &[generated]), "False generated");
}

#[test]
fn uploads_that_debug_mode_served_are_still_served() {
    let routed = format!("{SAFE}\nDEBUG = True\nurlpatterns = lambda: static(settings.MEDIA_URL)");
    assert_eq!(loaded(&routed, &[("KEY", "given")]), "False given swell_django.serve_uploads");
    assert_eq!(loaded(&routed, &[("KEY", "given"), ("SERVE_UPLOADS", "0")]), "False given");
}

#[test]
fn a_key_is_wanted_unless_a_variable_is_its_only_source() {
    let wanted = |settings| {
        let tree = project(settings);
        guard_program(tree.path(), &definition()).unwrap();
        WantedKey::of(tree.path()).map(|wanted| wanted.unless_set)
    };
    assert_eq!(wanted(SAFE), Some(Some("KEY".to_owned())));
    for settings in [COMMITTED, "from elsewhere import *", "SECRET_KEY = os.getenv('KEY', 'dev')"] {
        assert_eq!(wanted(settings), Some(None), "{settings}");
    }
}

#[test]
fn without_a_guard_the_settings_must_be_safe() {
    assert!(refuse_unguarded(project(SAFE).path(), &definition()).is_ok());
    for settings in ["DEBUG = True", "SECRET_KEY = 'dev'", "from elsewhere import *"] {
        let tree = project(settings);
        assert!(refuse_unguarded(tree.path(), &definition()).is_err(), "{settings}");
        guard_program(tree.path(), &definition()).unwrap();
        assert!(refuse_unguarded(tree.path(), &definition()).is_ok(), "{settings}");
    }
}

#[test]
fn a_container_mounts_the_guard_beside_django() {
    let tree = tempfile::tempdir().unwrap();
    let sites = ["usr/lib/site-packages", "app/venv/site-packages"].map(PathBuf::from).into();
    let text =
        guard_container(tree.path(), "image = 'a'\ncontainer.volumes = ['./src:/app']", &sites).unwrap();
    assert!(
        text.contains("./.swell-django/swell_django.pth:/usr/lib/site-packages/swell_django.pth"),
        "{text}"
    );
    assert!(!text.contains("venv"), "{text}");
    assert!(WantedKey::of(tree.path()).is_some());
}
