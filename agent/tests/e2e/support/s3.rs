//! Storage on loopback with the bucket `shop`: a mock, and SeaweedFS. Both take the key `good` with the secret `secret`.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};

use super::{Fleet, free_address, until};

/// Short pages make every test follow a list's continuation.
const PAGE: usize = 10;

pub(crate) fn address(storage: SocketAddr) -> String {
    format!("s3://shop/fleet?endpoint=http://{storage}")
}

/// Prepares `swell fleet` with the storage's key.
pub(crate) fn command(fleet: &Fleet, line: &str) -> Command {
    let mut command = fleet.command(&format!("fleet {line}"));
    command
        .env("AWS_ACCESS_KEY_ID", "good")
        .env("AWS_SECRET_ACCESS_KEY", "secret")
        .env_remove("AWS_SESSION_TOKEN");
    command
}

/// Runs `swell fleet`, and returns its exit code and all output.
pub(crate) fn run(fleet: &Fleet, line: &str) -> (Option<i32>, String) {
    let output = command(fleet, line).output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[track_caller]
pub(crate) fn says(fleet: &Fleet, line: &str, code: i32, part: &str) {
    let (exit, text) = run(fleet, line);
    assert!(exit == Some(code) && text.contains(part), "swell fleet {line}: {exit:?}\n{text}");
}

#[derive(Default)]
pub(crate) struct Stored {
    pub(crate) objects: BTreeMap<String, Vec<u8>>,
    /// Requests that begin like this are refused.
    pub(crate) refused: Option<&'static str>,
    /// The next upload of a pack is stored, but never answered.
    pub(crate) stalls: bool,
    /// The connections that wait for such an answer.
    pub(crate) stalled: Vec<TcpStream>,
}

pub(crate) struct Mock {
    pub(crate) address: SocketAddr,
    stored: Arc<Mutex<Stored>>,
}

impl Mock {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mock = Self { address: listener.local_addr().unwrap(), stored: Arc::default() };
        let stored = Arc::clone(&mock.stored);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // Its client may have been killed.
                let _ = serve(&stream, &stored);
            }
        });
        mock
    }

    pub(crate) fn stored(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock().unwrap()
    }

    pub(crate) fn names_with(&self, part: &str) -> Vec<String> {
        self.stored().objects.keys().filter(|name| name.contains(part)).cloned().collect()
    }
}

fn serve(mut stream: &TcpStream, stored: &Mutex<Stored>) -> io::Result<()> {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let Some(request) = head.first() else { return Ok(()) };
    let length = head.iter().find_map(|line| line.strip_prefix("Content-Length: ")?.parse::<usize>().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let mut stored = stored.lock().unwrap();
    let (status, answer) = stored.answer(&request.replace("%2F", "/"), body);
    if stored.stalls && request.starts_with("PUT") && request.contains(".pack") {
        stored.stalls = false;
        stored.stalled.push(stream.try_clone()?);
        return Ok(());
    }
    drop(stored);
    write!(stream, "HTTP/1.1 {status} Mock\r\nContent-Length: {}\r\n\r\n", answer.len())?;
    stream.write_all(&answer)
}

impl Stored {
    fn answer(&mut self, request: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        if !request.contains("Credential=good/")
            || self.refused.is_some_and(|start| request.starts_with(start))
        {
            return (403, b"<Error><Code>AccessDenied</Code></Error>".to_vec());
        }
        let words: Vec<&str> = request.split([' ', '?', '&']).collect();
        let option = |name: &str| words.iter().find_map(|word| word.strip_prefix(name)).unwrap_or_default();
        let name = words[1].trim_start_matches("/shop/");
        match words[0] {
            "PUT" => self.objects.insert(name.to_owned(), body),
            "DELETE" => self.objects.remove(name),
            _ if name.is_empty() => {
                return (200, self.list(option("prefix="), option("continuation-token=")));
            }
            _ => return self.objects.get(name).map_or((404, Vec::new()), |object| (200, object.clone())),
        };
        (200, Vec::new())
    }

    fn list(&self, prefix: &str, first: &str) -> Vec<u8> {
        let mut found =
            self.objects.iter().filter(|(name, _)| name.starts_with(prefix) && name.as_str() >= first);
        let mut xml = r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#.to_owned();
        for (name, object) in found.by_ref().take(PAGE) {
            xml += &format!("<Contents><Key>{name}</Key><Size>{}</Size></Contents>", object.len());
        }
        if let Some((next, _)) = found.next() {
            xml += &format!("<NextContinuationToken>{next}</NextContinuationToken>");
        }
        (xml + "</ListBucketResult>").into_bytes()
    }
}

pub(crate) struct Seaweed {
    pub(crate) address: SocketAddr,
    server: Child,
}

/// The test sets the bucket up without a key. A request with a wrong one is refused all the same.
const IDENTITIES: &str = r#"{"identities": [
    {"name": "anonymous", "actions": ["Admin"]},
    {"name": "fleet", "credentials": [{"accessKey": "good", "secretKey": "secret"}], "actions": ["Read", "Write", "List"]}]}"#;
const NO_DELETING: &str = r#"{"Version": "2012-10-17", "Statement": [
    {"Effect": "Deny", "Principal": "*", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::shop/*"}]}"#;
const OPTIONS: &str = "-logtostderr server -dir=. -ip=127.0.0.1 -master.telemetry=false -master.peers=none \
    -master.volumeSizeLimitMB=64 -volume.max=32 -volume.minFreeSpace=0 -filer.localSocket=filer.sock \
    -s3 -s3.config=s3.json -s3.port.iceberg=0 -s3.localSocket=s3.sock";

impl Seaweed {
    /// Starts a server that lets nobody delete.
    pub(crate) fn start(fleet: &Fleet) -> Self {
        fleet.write("weed/s3.json", IDENTITIES);
        let address = free_address();
        let mut command = Command::new("weed");
        command.current_dir(fleet.path("weed")).args(OPTIONS.split_whitespace());
        for part in ["master", "volume", "filer", "s3"] {
            let http = if part == "s3" { address } else { free_address() };
            command.arg(format!("-{part}.port={}", http.port()));
            command.arg(format!("-{part}.port.grpc={}", free_address().port()));
        }
        let weed = Self {
            address,
            server: command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("weed on PATH"),
        };
        for (path, body) in [("/shop", ""), ("/shop?policy", NO_DELETING)] {
            until("SeaweedFS", || weed.put(path, body).is_ok_and(|answer| answer.starts_with("HTTP/1.0 2")));
        }
        weed
    }

    fn put(&self, path: &str, body: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.address)?;
        write!(
            stream,
            "PUT {path} HTTP/1.0\r\nHost: {}\r\nContent-Length: {}\r\n\r\n{body}",
            self.address,
            body.len()
        )?;
        io::read_to_string(stream)
    }
}

impl Drop for Seaweed {
    fn drop(&mut self) {
        let _ = self.server.kill().and_then(|()| self.server.wait());
    }
}

/// Gives a machine a `[backup]` section.
pub(crate) fn send_from(fleet: &Fleet, machine: &str, to: &str, key: &str) {
    fleet.write(&format!("{machine}/s3.id"), key);
    let section =
        format!("\n[backup]\nto = '{to}'\naccess_key = 'file:s3.id'\nsecret_key = 'secret'\nevery = '1s'\n");
    fleet.machine(machine).append(&section);
    fleet.ok(&format!("reload @{machine}"));
}
