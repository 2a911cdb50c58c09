//! `swell web` with a browser in front of it, and the ways in which people send its forms.

use std::io::{BufRead, BufReader};
use std::ops::{Deref, DerefMut};
use std::process::{Child, Command, Stdio};

use serde_json::{Value, json};

use super::browser::Browser;
use crate::support::Fleet;

/// The page of an action that has succeeded. That of a rollout's command is the rollout's own.
const IS_DONE: &str = "document.readyState == 'complete' && document.querySelector('[role=status] .notice.good, #heading') != null";
/// The page asks again with a new plan, or says that the action was refused or has failed.
const IS_NOT_DONE: &str =
    "document.readyState == 'complete' && document.querySelector('#sign, .notice.bad:not([hidden])') != null";

/// A running `swell web`.
pub(super) struct Web(Child, pub(super) String);

impl Web {
    pub(super) fn start(command: &mut Command) -> Self {
        let mut child =
            command.args(["--listen", "127.0.0.1:0"]).stdout(Stdio::piped()).spawn().expect("swell runs");
        let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
        let url = lines.find(|line| line.contains("http://")).expect("a link");
        Self(child, url.trim().to_owned())
    }

    pub(super) fn root(&self) -> &str {
        self.1.split('?').next().expect("an address")
    }
}

impl Drop for Web {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

/// A browser that has signed in with the link that `swell web` prints.
pub(super) struct Visit {
    browser: Browser,
    /// The address below which the session's pages are.
    room: String,
    _web: Web,
}

/// The form of a confirmation, as a tab that was left open keeps it.
pub(super) struct Form(Value);

impl Visit {
    pub(super) fn start(fleet: &Fleet, options: &str) -> Self {
        let web = Web::start(&mut fleet.command(&format!("web {options}")));
        let mut browser = Browser::start();
        browser.open(&web.1);
        let room = browser.value("location.href").as_str().expect("an address").to_owned();
        Self { browser, room, _web: web }
    }

    pub(super) fn go(&mut self, page: &str) {
        let address = format!("{}{page}", self.room);
        self.open(&address);
    }

    /// Follows a button of `page`, and gives `value` if it asks for one first.
    pub(super) fn ask(&mut self, page: &str, button: &str, value: &str) {
        self.go(page);
        self.click(button);
        if !value.is_empty() {
            self.value(&format!("document.querySelector('#value').value = {}", json!(value)));
            self.click("#next");
        }
        self.until("document.querySelector('#sign') != null");
    }

    pub(super) fn keep_form(&mut self) -> Form {
        self.value("window.form = document.querySelector('#sign').form");
        Form(self.value("({ action: form.action, fields: [...new FormData(form)] })"))
    }

    fn send(&mut self, Form(form): &Form) {
        self.navigate(&format!(
            "(({{ action, fields }}) => {{
                const add = (parent, tag, values) => parent.appendChild(Object.assign(document.createElement(tag), values));
                const form = add(document.body, 'form', {{ method: 'post', action }});
                for (const [name, value] of fields) add(form, 'input', {{ name, value }});
                form.submit();
            }})({form})"
        ));
    }

    /// Reloads the question, confirms with a double click, reloads the answer, and sends the form once more. Each time
    /// the page must say that it is done.
    pub(super) fn confirm_impatiently(&mut self) {
        self.navigate("location.reload()");
        let form = self.keep_form();
        self.double_click("#sign");
        self.until(IS_DONE);
        self.navigate("location.reload()");
        assert_eq!(self.value(IS_DONE), true, "after a reload");
        self.send(&form);
        assert_eq!(self.value(IS_DONE), true, "when it is sent again");
    }

    /// Sends a form whose plan no longer holds.
    pub(super) fn send_outdated(&mut self, form: &Form) {
        self.send(form);
        self.until(&format!("{IS_DONE} || {IS_NOT_DONE}"));
        assert_eq!(self.value(IS_DONE), false, "{}", form.0);
    }
}

impl Deref for Visit {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.browser
    }
}

impl DerefMut for Visit {
    fn deref_mut(&mut self) -> &mut Browser {
        &mut self.browser
    }
}
