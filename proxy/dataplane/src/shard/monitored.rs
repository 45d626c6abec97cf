//! Lines of MONITOR on their way to clients of other shards.
//!
//! They pass through the control thread. A shard that runs hundreds of thousands of requests per
//! second produces more lines than that thread or the other shard can take. The shard therefore
//! counts the bytes in transit, and drops lines beyond a limit. A notice in their place says how
//! many bytes were dropped.

use crate::messages::MonitorLines;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// The most bytes of lines in transit from one shard.
const UNDER_WAY_BYTES_MAX: usize = 8 << 20;

/// Counts the lines in transit from a shard.
#[derive(Debug, Default)]
pub(super) struct Monitored {
    under_way: Arc<AtomicUsize>,
    left_out_bytes: usize,
}

impl Monitored {
    /// The lines to send, or `None` if too many are in transit.
    pub(super) fn send(&mut self, mut lines: Vec<u8>) -> Option<MonitorLines> {
        if self.under_way.load(Ordering::Relaxed) + lines.len() > UNDER_WAY_BYTES_MAX {
            self.left_out_bytes += lines.len();
            return None;
        }
        if self.left_out_bytes > 0 {
            let notice = notice(std::mem::take(&mut self.left_out_bytes));
            lines.splice(..0, notice.into_bytes());
        }
        Some(MonitorLines::new(lines, &self.under_way))
    }
}

/// The notice has the format of the other lines, so that programs can parse it.
fn notice(bytes: usize) -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let (seconds, micros) = (now.as_secs(), now.subsec_micros());
    format!("+{seconds}.{micros:06} [0 codis-proxy] \"{bytes} bytes of output dropped\"\r\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_that_nobody_reads_are_dropped_and_the_next_ones_say_so() {
        let mut monitored = Monitored::default();
        let first = monitored.send(vec![b'x'; UNDER_WAY_BYTES_MAX]).expect("there is room");
        assert!(monitored.send(vec![b'y'; 5]).is_none());
        assert!(monitored.send(vec![b'y'; 7]).is_none());
        drop(first);
        let next = monitored.send(b"+next\r\n".to_vec()).expect("the first ones were taken");
        let text = String::from_utf8_lossy(&next).into_owned();
        assert!(text.ends_with("\"12 bytes of output dropped\"\r\n+next\r\n"), "{text}");
        drop(next);
        let last = monitored.send(b"+last\r\n".to_vec()).expect("there is room");
        assert_eq!(&*last, b"+last\r\n");
    }
}
