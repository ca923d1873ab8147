//! A bucket on loopback with the XML API that S3 and GCS share.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

pub(crate) struct Request {
    pub(crate) method: String,
    /// The decoded path and query.
    pub(crate) target: String,
    /// The header lines, in lower case.
    pub(crate) headers: String,
    pub(crate) body: Vec<u8>,
}

pub(crate) type Objects = BTreeMap<String, Vec<u8>>;

/// Returns a status and a body to answer with, instead of serving the request.
type Fault = Box<dyn FnMut(&Request, &mut Objects) -> Option<(u16, &'static str)> + Send>;

pub(crate) struct Server {
    pub(crate) url: String,
    fault: Arc<Mutex<Fault>>,
}

impl Server {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let fault = Arc::new(Mutex::<Fault>::new(Box::new(|_, _| None)));
        let server = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            fault: Arc::clone(&fault),
        };
        std::thread::spawn(move || {
            let mut objects = Objects::new();
            for mut socket in listener.incoming().flatten() {
                let Some(request) = read(&socket) else { continue };
                let (status, range, body) = match fault.lock().unwrap()(&request, &mut objects) {
                    Some((status, body)) => (status, String::new(), body.into()),
                    None => serve(&request, &mut objects),
                };
                let head = format!(
                    "HTTP/1.1 {status} -\r\nconnection: close\r\netag: e\r\n{range}\
                     last-modified: Wed, 01 Jan 2025 00:00:00 GMT\r\ncontent-length: {}\r\n\r\n",
                    body.len()
                );
                drop(socket.write_all(&[head.as_bytes(), &body].concat()));
            }
        });
        server
    }

    pub(crate) fn set(
        &self,
        fault: impl FnMut(&Request, &mut Objects) -> Option<(u16, &'static str)> + Send + 'static,
    ) {
        *self.fault.lock().unwrap() = Box::new(fault);
    }
}

fn header<'a>(headers: &'a str, prefix: &str) -> Option<&'a str> {
    headers.lines().find_map(|it| it.strip_prefix(prefix))
}

fn read(socket: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(socket);
    let lines: Vec<_> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
    let (mut words, headers) = (lines.first()?.split(' '), lines[1..].join("\n").to_lowercase());
    let (method, mut target) = (words.next()?.into(), words.next()?.to_owned());
    for sign in ['/', '-', '.', '_'] {
        target = target.replace(&format!("%{:X}", u32::from(sign)), &sign.to_string());
    }
    let mut body =
        vec![0; header(&headers, "content-length: ").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    Some(Request { method, target, headers, body })
}

/// Returns the status, any range header and the body. Like a retention policy, it never replaces
/// or deletes an object.
pub(crate) fn serve(request: &Request, objects: &mut Objects) -> (u16, String, Vec<u8>) {
    let Request { method, target, headers, body } = request;
    let (status, body) = match (method.as_str(), objects.get(target)) {
        ("GET", _) if target.contains("list-type") => {
            let prefix =
                target.split(['?', '&']).find_map(|it| it.strip_prefix("prefix=")).unwrap_or("");
            let time = "<LastModified>2025-01-01T00:00:00Z</LastModified>";
            let keys = objects
                .iter()
                .map(|it| (&it.0["/b/".len()..], it.1.len()))
                .filter(|it| it.0.starts_with(prefix));
            let rows: Vec<_> = keys
                .map(|(key, size)| {
                    format!("<Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents>")
                })
                .collect();
            (200, format!("<ListBucketResult>{}</ListBucketResult>", rows.concat()).into())
        }
        ("GET", None) => (404, Vec::new()),
        ("GET", Some(bytes)) => {
            let Some(range) = header(headers, "range: bytes=") else {
                return (200, String::new(), bytes.clone());
            };
            let ends: Vec<usize> = range.split('-').map(|it| it.parse().unwrap()).collect();
            return (
                206,
                format!("content-range: bytes {range}/{}\r\n", bytes.len()),
                bytes[ends[0]..=ends[1]].into(),
            );
        }
        ("PUT", None) => (200, objects.insert(target.clone(), body.clone()).unwrap_or_default()),
        ("PUT", _) if headers.contains("-match") => (412, Vec::new()),
        _ => (403, Vec::new()),
    };
    (status, String::new(), body)
}
