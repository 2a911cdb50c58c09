//! S3-compatible storage on loopback, with as much of the protocol as a backup uses.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use data_encoding::BASE64;
use md5::{Digest as _, Md5};
use rusty_s3::Credentials;

use crate::backup::s3::Bucket;

pub(super) struct Storage {
    address: SocketAddr,
    stored: Arc<Mutex<Stored>>,
}

#[derive(Default)]
struct Stored {
    objects: BTreeMap<String, Vec<u8>>,
    packs_read: Vec<String>,
}

impl Storage {
    pub(super) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let storage = Self { address: listener.local_addr().unwrap(), stored: Arc::default() };
        let stored = Arc::clone(&storage.stored);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                serve(&stream, &stored).unwrap();
            }
        });
        storage
    }

    pub(super) fn bucket(&self) -> Bucket {
        let address = format!("s3://shop/fleet?endpoint=http://{}", self.address).parse().unwrap();
        Bucket::with_credentials(&address, Credentials::new("key", "secret")).unwrap()
    }

    /// Returns the packs that were read since the last call.
    pub(super) fn take_packs_read(&self) -> Vec<String> {
        std::mem::take(&mut self.stored.lock().unwrap().packs_read)
    }

    pub(super) fn damage_packs(&self) {
        for (name, object) in &mut self.stored.lock().unwrap().objects {
            if name.ends_with(".pack") {
                *object.last_mut().unwrap() ^= 1;
            }
        }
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
    if request.starts_with("PUT") {
        let checksum = format!("Content-Md5: {}", BASE64.encode(&Md5::digest(&body)));
        assert!(head.contains(&checksum), "a bucket with Object Lock refuses {head:?}");
    }
    let (status, answer) = stored.lock().unwrap().answer(&request.replace("%2F", "/"), body);
    write!(stream, "HTTP/1.1 {status} Mock\r\nContent-Length: {}\r\n\r\n", answer.len())?;
    stream.write_all(&answer)
}

impl Stored {
    fn answer(&mut self, request: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let words: Vec<&str> = request.split([' ', '?', '&']).collect();
        let name = words[1].trim_start_matches("/shop/");
        if words[0] == "PUT" {
            self.objects.insert(name.to_owned(), body);
            return (200, Vec::new());
        }
        if let Some(prefix) = words.iter().find_map(|word| word.strip_prefix("prefix=")) {
            return (200, self.list(prefix));
        }
        if name.ends_with(".pack") {
            self.packs_read.push(name.to_owned());
        }
        self.objects.get(name).map_or((404, Vec::new()), |object| (200, object.clone()))
    }

    fn list(&self, prefix: &str) -> Vec<u8> {
        let mut xml = r#"<ListBucketResult xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#.to_owned();
        for (name, object) in self.objects.iter().filter(|(name, _)| name.starts_with(prefix)) {
            xml += &format!("<Contents><Key>{name}</Key><Size>{}</Size></Contents>", object.len());
        }
        (xml + "</ListBucketResult>").into_bytes()
    }
}
