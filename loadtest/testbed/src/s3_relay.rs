//! A relay for HTTP that makes a store slow and unreliable.

use crate::free_port;
use parking_lot::Mutex;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::Duration;

/// What happens to requests.
#[derive(Debug, Default)]
pub struct S3Faults {
    /// The delay before each one.
    pub delay: Duration,
    /// One of this many gets `503 SlowDown`; 0 for none.
    pub refuses_one_in: u64,
    /// One of this many runs, but its reply is lost; 0 for none.
    pub loses_one_in: u64,
    /// A connection is cut after this many bytes of replies.
    pub cuts_after: Option<u64>,
    /// Writes whose path has this text get `507 Insufficient Storage`.
    pub has_no_room_for: Option<&'static str>,
    /// Deletions are refused, as by a bucket's policy.
    pub forbids_deleting: bool,
    /// How many there were so far.
    pub requests: u64,
}

/// Returns its port. It ends with the last owner of `faults`.
pub(crate) fn start(upstream: u16, faults: &Arc<Mutex<S3Faults>>) -> u16 {
    let (port, faults) = (free_port(), Arc::downgrade(faults));
    let listener = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
    thread::spawn(move || {
        for client in listener.incoming().flatten().take_while(|_| faults.strong_count() > 0) {
            let faults = faults.clone();
            thread::spawn(move || {
                // Every connection ends with an error.
                let _ = relay(&client, upstream, &faults);
                client.shutdown(Shutdown::Both)
            });
        }
    });
    port
}

/// The next request.
fn read_request(client: &mut BufReader<&TcpStream>) -> io::Result<(String, Vec<u8>)> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if client.read_line(&mut head)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    client.read_exact(&mut body)?;
    Ok((head, body))
}

/// The status and the body with which S3 refuses a request, if that deletes something.
fn denied_deletion(head: &str, body: &[u8]) -> Option<(&'static str, String)> {
    if head.starts_with("POST") && head.contains("?delete") {
        let body = String::from_utf8_lossy(body);
        let keys = body.split("<Key>").filter_map(|it| Some(it.split_once("</Key>")?.0));
        let why = "<Code>AccessDenied</Code><Message>Access Denied</Message>";
        let errors =
            Vec::from_iter(keys.map(|key| format!("<Error><Key>{key}</Key>{why}</Error>")));
        return Some(("200 OK", format!("<DeleteResult>{}</DeleteResult>", errors.concat())));
    }
    head.starts_with("DELETE").then(|| ("403 Forbidden", String::new()))
}

fn relay(mut client: &TcpStream, upstream: u16, faults: &Weak<Mutex<S3Faults>>) -> io::Result<()> {
    let faults = faults.upgrade().ok_or(io::ErrorKind::BrokenPipe)?;
    let server = TcpStream::connect(("127.0.0.1", upstream))?;
    [client, &server].into_iter().try_for_each(|stream| stream.set_nodelay(true))?;
    let (replies, mut back, of_replies) =
        (server.try_clone()?, client.try_clone()?, faults.clone());
    thread::spawn(move || {
        let limit = of_replies.lock().cuts_after.unwrap_or(u64::MAX);
        let _ = io::copy(&mut replies.take(limit), &mut back);
        back.shutdown(Shutdown::Both)
    });
    let mut requests = BufReader::new(client);
    loop {
        let (head, body) =
            read_request(&mut requests).inspect_err(|_| drop(server.shutdown(Shutdown::Both)))?;
        let mut now = faults.lock();
        now.requests += 1;
        let is_hit = |one_in| now.requests.checked_rem(one_in) == Some(0);
        let is_full =
            head.starts_with("PUT") && now.has_no_room_for.is_some_and(|it| head.contains(it));
        let refusal = is_hit(now.refuses_one_in).then_some("503 SlowDown");
        let refusal = refusal.or(is_full.then_some("507 Insufficient Storage"));
        let refusal = refusal.map(|status| (status, String::new()));
        let refusal = refusal.or(denied_deletion(&head, &body).filter(|_| now.forbids_deleting));
        let (delay, is_lost) = (now.delay, is_hit(now.loses_one_in));
        drop(now);
        thread::sleep(delay);
        let request = [head.as_bytes(), &body].concat();
        match refusal {
            Some((status, text)) => {
                write!(
                    client,
                    "HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{text}",
                    text.len()
                )?;
            }
            None if is_lost => {
                let mut other = TcpStream::connect(("127.0.0.1", upstream))?;
                other.write_all(&request)?;
                other.read_exact(&mut [0])?;
                return server.shutdown(Shutdown::Both);
            }
            None => (&server).write_all(&request)?,
        }
    }
}
