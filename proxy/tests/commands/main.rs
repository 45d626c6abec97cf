//! Tests the command table against running servers, which `scripts/servers.sh` installs.
//!
//! All random data is seeded. A failure shows the request, and can be reproduced.

#[path = "../../commands/classes.rs"]
mod classes;
mod errors;
#[path = "../../commands/facts.rs"]
mod facts;
mod files;
#[path = "../../commands/generate.rs"]
mod generate;
#[path = "../../dataplane/src/command/hash.rs"]
mod hash;
mod key_positions;
#[path = "../../commands/page.rs"]
mod page;
mod redis;
mod replies;

use codis_dataplane::resp::{Request, Span};

/// A request with its encoding.
#[derive(Debug, Clone)]
struct Call {
    args: Vec<Vec<u8>>,
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

impl Call {
    /// A request with these arguments.
    fn new<A: AsRef<[u8]>>(args: &[A]) -> Self {
        let args: Vec<Vec<u8>> = args.iter().map(|arg| arg.as_ref().to_vec()).collect();
        let mut bytes = Vec::new();
        let mut spans = Vec::new();
        for arg in &args {
            spans.push(Span { start: bytes.len() as u32, len: arg.len() as u32 });
            bytes.extend_from_slice(arg);
        }
        Self { args, bytes, spans }
    }

    /// The request as the proxy parses it.
    fn request(&self) -> Request<'_> {
        Request::new(&self.bytes, &self.spans)
    }

    /// The request in readable form.
    fn text(&self) -> String {
        let args: Vec<String> =
            self.args.iter().map(|arg| arg.escape_ascii().to_string()).collect();
        args.join(" ")
    }
}
