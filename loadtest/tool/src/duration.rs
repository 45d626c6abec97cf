//! Times on the command line.

use std::time::Duration;

/// Parses a time such as `30s`, `1.5m`, `200ms` or a number of seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    let max = Duration::from_secs(30 * 24 * 3600);
    codis_service::flags::duration(text, max).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_with_and_without_a_unit() {
        let read = |text: &str| duration(text).ok();
        assert_eq!(read("200ms"), Some(Duration::from_millis(200)));
        assert_eq!(read("1.5m"), Some(Duration::from_secs(90)));
        assert_eq!(read("1m30s"), Some(Duration::from_secs(90)));
        assert_eq!(read("7"), Some(Duration::from_secs(7)));
        for text in ["", "s", "-1s", "1x", "1e30s", "1e30", "31d"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
