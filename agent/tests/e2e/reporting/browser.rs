//! Drives a headless Chromium by its DevTools protocol, over pipes.

use std::io::{BufRead, BufReader, PipeReader, PipeWriter, Write};
use std::process::{Child, Command, Stdio};

use command_fds::{CommandFdExt, FdMapping};
use serde_json::{Value, json};

use crate::support::until;

const FLAGS: &str = "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking \
                     --disable-component-update --disable-sync --no-proxy-server --remote-debugging-pipe";

pub(crate) const SCREEN_HEIGHT: u32 = 800;

pub(crate) struct Browser {
    process: Child,
    to: PipeWriter,
    from: BufReader<PipeReader>,
    session: Value,
    calls: u64,
    /// The address of every request that pages have made.
    pub(crate) requests: Vec<String>,
    /// Exceptions, and what the browser refused to load or run.
    pub(crate) errors: Vec<String>,
    _profile: tempfile::TempDir,
}

impl Browser {
    pub(crate) fn start() -> Self {
        let (input, to) = std::io::pipe().expect("a pipe");
        let (from, output) = std::io::pipe().expect("a pipe");
        let profile = tempfile::tempdir().expect("a folder");
        let mut command = Command::new("chromium");
        command.args(FLAGS.split_whitespace()).arg(format!("--user-data-dir={}", profile.path().display()));
        // It does not start as root otherwise.
        command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let pipes = vec![
            FdMapping { parent_fd: input.into(), child_fd: 3 },
            FdMapping { parent_fd: output.into(), child_fd: 4 },
        ];
        let process = command
            .fd_mappings(pipes)
            .expect("pipes")
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("chromium");
        drop(command);
        let from = BufReader::new(from);
        let (requests, errors) = Default::default();
        let mut browser =
            Self { process, to, from, session: Value::Null, calls: 0, requests, errors, _profile: profile };
        let target =
            browser.call("Target.createTarget", &json!({ "url": "about:blank" }))["targetId"].clone();
        browser.session = browser
            .call("Target.attachToTarget", &json!({ "targetId": target, "flatten": true }))["sessionId"]
            .clone();
        for domain in ["Page", "Runtime", "Network", "Log"] {
            browser.call(&format!("{domain}.enable"), &json!({}));
        }
        browser.look_like(1280, "light");
        browser
    }

    pub(crate) fn call(&mut self, method: &str, params: &Value) -> Value {
        self.calls += 1;
        let mut message = json!({ "id": self.calls, "method": method, "params": params });
        if !self.session.is_null() {
            message["sessionId"] = self.session.clone();
        }
        write!(self.to, "{message}\0").expect("chromium listens");
        loop {
            let mut bytes = Vec::new();
            self.from.read_until(0, &mut bytes).expect("chromium answers");
            let answer: Value =
                serde_json::from_slice(bytes.strip_suffix(&[0]).expect("chromium runs")).expect("JSON");
            let params = &answer["params"];
            match answer["method"].as_str() {
                Some("Network.requestWillBeSent") => {
                    self.requests.extend(params["request"]["url"].as_str().map(str::to_owned));
                }
                Some("Runtime.exceptionThrown" | "Page.javascriptDialogOpening") => {
                    self.errors.push(params.to_string());
                }
                Some("Log.entryAdded") if params["entry"]["source"] == "security" => {
                    self.errors.push(params.to_string());
                }
                None if answer["id"] == self.calls => return answer["result"].clone(),
                _ => {}
            }
        }
    }

    /// `Null` while the page is being replaced.
    pub(crate) fn value(&mut self, script: &str) -> Value {
        self.call(
            "Runtime.evaluate",
            &json!({ "expression": script, "returnByValue": true, "awaitPromise": true }),
        )["result"]["value"]
            .clone()
    }

    pub(crate) fn until(&mut self, script: &str) {
        until(script, || self.value(script) == true);
    }

    pub(crate) fn until_text(&mut self, selector: &str, words: &str) {
        self.until(&format!(
            "document.readyState == 'complete' && document.querySelector({}).innerText.includes({})",
            json!(selector),
            json!(words)
        ));
    }

    pub(crate) fn open(&mut self, url: &str) {
        self.value("window.isOld = true");
        self.call("Page.navigate", &json!({ "url": url }));
        self.until("!window.isOld && document.readyState == 'complete'");
    }

    /// Runs a script that leads to another page, and returns when that is there.
    pub(crate) fn navigate(&mut self, script: &str) {
        self.value(&format!("window.isOld = true; {script}"));
        self.until("!window.isOld && document.readyState == 'complete'");
    }

    pub(crate) fn text(&mut self, selector: &str) -> String {
        let text = self.value(&format!("document.querySelector({}).innerText", json!(selector)));
        text.as_str().unwrap_or_else(|| panic!("there is no {selector}")).to_owned()
    }

    /// Scrolls to an element, and returns a point on it.
    pub(crate) fn point_on(&mut self, selector: &str) -> Value {
        let script = format!(
            "(() => {{ const element = document.querySelector({}); element.scrollIntoView({{ block: 'center' }}); \
             const box = element.getClientRects()[0]; return {{ x: box.x + box.width / 2, y: box.y + box.height / 2 }} }})()",
            json!(selector)
        );
        until(selector, || Some(self.value(&script)).filter(|point| point["x"].is_number()))
    }

    /// `kind` is `mousePressed` or `mouseReleased`.
    pub(crate) fn mouse(&mut self, kind: &str, point: &Value, clicks: u32) {
        let event =
            json!({ "type": kind, "x": point["x"], "y": point["y"], "button": "left", "clickCount": clicks });
        self.call("Input.dispatchMouseEvent", &event);
    }

    /// Returns when the next page is there.
    pub(crate) fn click(&mut self, selector: &str) {
        self.click_times(selector, 1);
    }

    pub(crate) fn double_click(&mut self, selector: &str) {
        self.click_times(selector, 2);
    }

    fn click_times(&mut self, selector: &str, times: u32) {
        self.until(&format!("document.querySelector({}) != null", json!(selector)));
        // A live page holds still while a button is down. Here it must do so from the moment of aiming.
        self.value("window.isOld = true; isPressed = true");
        let point = self.point_on(selector);
        for clicks in 1..=times {
            self.mouse("mousePressed", &point, clicks);
            self.mouse("mouseReleased", &point, clicks);
        }
        self.until("!window.isOld && document.readyState == 'complete'");
    }

    fn press(&mut self, key: &str, code: u32, text: &str) {
        for kind in ["keyDown", "keyUp"] {
            self.call(
                "Input.dispatchKeyEvent",
                &json!({ "type": kind, "key": key, "windowsVirtualKeyCode": code, "text": text }),
            );
        }
    }

    /// Presses Tab until the element has the focus.
    pub(crate) fn tab_to(&mut self, selector: &str) {
        self.until(&format!("document.querySelector({}) != null", json!(selector)));
        for _ in 0..100 {
            if self.value(&format!("document.activeElement.matches({})", json!(selector))) == true {
                return;
            }
            self.press("Tab", 9, "");
        }
        panic!("the keyboard does not reach {selector}");
    }

    /// By keyboard alone. Returns when the next page is there.
    pub(crate) fn follow(&mut self, selector: &str) {
        self.tab_to(selector);
        self.value("window.isOld = true");
        self.press("Enter", 13, "\r");
        self.until("!window.isOld && document.readyState == 'complete'");
    }

    fn look_like(&mut self, width: u32, scheme: &str) {
        let screen =
            json!({ "width": width, "height": SCREEN_HEIGHT, "deviceScaleFactor": 1, "mobile": width < 600 });
        self.call("Emulation.setDeviceMetricsOverride", &screen);
        self.call(
            "Emulation.setEmulatedMedia",
            &json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] }),
        );
    }

    /// Checks the page on a phone and as a screen reader gets it. Saves pictures in `$SWELL_PICTURES`, if that is set.
    pub(crate) fn inspect(&mut self, name: &str) {
        let tree = self.call("Accessibility.getFullAXTree", &json!({}));
        for node in tree["nodes"].as_array().expect("a tree").iter().filter(|node| node["ignored"] == false) {
            let needs_name = matches!(
                node["role"]["value"].as_str(),
                Some("link" | "button" | "textbox" | "searchbox" | "image" | "heading" | "region")
            );
            assert!(!needs_name || node["name"]["value"] != "", "{name}: {node}");
        }
        for (width, scheme) in [(375, "dark"), (375, "light"), (1280, "dark"), (1280, "light")] {
            self.look_like(width, scheme);
            if let Some(folder) = std::env::var_os("SWELL_PICTURES") {
                let clip = json!({ "x": 0, "y": 0, "width": width, "height": self.value("Math.min(document.body.scrollHeight, 2400)"), "scale": 1 });
                let picture = self
                    .call("Page.captureScreenshot", &json!({ "captureBeyondViewport": true, "clip": clip }));
                let bytes = data_encoding::BASE64
                    .decode(picture["data"].as_str().expect("a picture").as_bytes())
                    .expect("Base64");
                std::fs::write(
                    std::path::Path::new(&folder).join(format!("{name}-{width}-{scheme}.png")),
                    bytes,
                )
                .expect("written");
            }
            let fits = format!(
                "document.documentElement.scrollWidth <= {width} && \
                 [...document.querySelectorAll('.scroll')].every((table) => table.scrollWidth <= table.clientWidth)"
            );
            assert_eq!(self.value(&fits), true, "{name} needs sideways scrolling at a width of {width}");
        }
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        if std::thread::panicking() && self.process.try_wait().is_ok_and(|end| end.is_none()) {
            println!("{}", self.value("document.body.innerText").as_str().unwrap_or_default());
        }

        let _ = write!(self.to, "{}\0", json!({ "id": 0, "method": "Browser.close" }));
        let _ = std::io::copy(&mut self.from, &mut std::io::sink());
        let _ = self.process.wait();
    }
}
