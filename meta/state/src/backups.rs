//! Backups of the data: the schedule, the order for a single one, and the results.

use super::limits::TEXT_BYTES_MAX;
use super::operations::{self, Scope, Wanted};
use super::refusal::Refusal;
use super::{text, version};
use codis_proto::meta::v1 as pb;
use pb::RefusalCode as Code;

/// The longest time in a schedule: ten years, in seconds.
pub const TIME_S_MAX: u64 = 3650 * 24 * 3600;

/// Where backups are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location<'a> {
    /// An absolute path.
    Folder(&'a str),
    /// A place in S3-compatible storage.
    Bucket {
        /// The bucket.
        name: &'a str,
        /// The start of all names, without slashes at its ends.
        prefix: &'a str,
    },
}

impl<'a> Location<'a> {
    /// Parses a URL.
    ///
    /// # Errors
    /// What is expected. It does not repeat the URL, which may have a password.
    pub fn parse(url: &'a str) -> Result<Self, String> {
        let wrong = |what: &str| Err(format!("the store's URL {what}"));
        if url.len() > TEXT_BYTES_MAX || url.contains(char::is_control) {
            return wrong(&format!("may have {TEXT_BYTES_MAX} bytes, and no control characters"));
        }
        match url.split_once("://") {
            Some(("file", path)) if path.starts_with('/') => Ok(Self::Folder(path)),
            Some(("s3", rest)) if rest.contains(['@', '?']) => {
                wrong("may have no credentials or options: set them in the environment")
            }
            Some(("s3", rest)) if !rest.is_empty() && !rest.starts_with('/') => {
                let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
                Ok(Self::Bucket { name, prefix: prefix.trim_matches('/') })
            }
            _ => wrong("must be file:///ABSOLUTE/FOLDER or s3://BUCKET/PREFIX"),
        }
    }
}

fn check_url(url: &str) -> Result<(), Refusal> {
    Location::parse(url).map(drop).map_err(|why| Refusal::new(Code::InvalidValue, why))
}

pub(super) fn schedule(
    data: &mut pb::State,
    change: &pb::BackupSchedule,
    now: u64,
) -> Result<(), Refusal> {
    if change.url.is_empty() {
        data.backups.iter_mut().for_each(|backups| backups.schedule = None);
        return Ok(());
    }
    check_url(&change.url)?;
    let fit = [change.every_s, change.keep_s].iter().all(|time| (1..=TIME_S_MAX).contains(time));
    Refusal::unless(fit, Code::InvalidValue, || {
        "the times of a schedule must be between a second and ten years".into()
    })?;
    let backups = data.backups.get_or_insert_default();
    backups.last_scheduled.take_if(|last| last.url != change.url);
    backups.schedule =
        Some(pb::BackupSchedule { since_unix_ms: now, is_restored: false, ..change.clone() });
    Ok(())
}

pub(super) fn order(data: &mut pb::State, change: &pb::BackupOrder) -> Result<(), Refusal> {
    check_url(&change.url)?;
    Refusal::unless(change.id != 0, Code::Malformed, || "a backup's id must not be 0".into())?;
    operations::admit(data, Wanted::Backup, &Scope::default())?;
    data.backups.get_or_insert_default().ordered = Some(change.clone());
    Ok(())
}

/// Records a result. One for an earlier order or schedule changes nothing.
pub(super) fn ended(data: &mut pb::State, change: &pb::BackupResult) -> Result<(), Refusal> {
    text::check_text("series", &change.series, TEXT_BYTES_MAX)?;
    let Some(backups) = &mut data.backups else { return Ok(()) };
    let is_good = change.failure.is_empty();
    let failure = if is_good { String::new() } else { text::failure(&change.failure) };
    let result = pb::BackupResult { failure, ..change.clone() };
    let is_scheduled = backups.schedule.as_ref().is_some_and(|it| it.url == result.url);
    if backups.ordered.take_if(|it| it.id == result.id && it.url == result.url).is_some() {
        backups.last_ordered = Some(result.clone());
    } else if result.id == 0 && is_scheduled && is_good {
        backups.last_scheduled = Some(result.clone());
    } else {
        return Ok(());
    }
    let is_last =
        |last: &pb::BackupResult| data.version >= version::V6 || last.unix_ms <= result.unix_ms;
    if is_good && backups.last_good.as_ref().is_none_or(is_last) {
        backups.last_good = Some(result);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_is_a_folder_or_a_bucket_without_credentials() {
        assert_eq!(Location::parse("file:///a b"), Ok(Location::Folder("/a b")));
        let bucket = Location::Bucket { name: "b", prefix: "x/y" };
        assert_eq!(Location::parse("s3://b/x/y/"), Ok(bucket));
        for wrong in ["", "/a", "file://a", "s3://", "s3:///a", "s3://k:secret@b", "s3://b?secret"]
        {
            assert!(Location::parse(wrong).is_err_and(|why| !why.contains("secret")), "{wrong}");
        }
    }

    #[test]
    fn one_backup_is_ordered_at_a_time_and_a_failure_keeps_the_last_good_one() {
        let url = || "file:///a".to_owned();
        let mut data = pb::State { version: version::VERSION, ..pb::State::default() };
        for (id, failure) in [(1, ""), (2, "it is full")] {
            assert!(order(&mut data, &pb::BackupOrder { id, url: url() }).is_ok());
            assert!(order(&mut data, &pb::BackupOrder { id: 9, url: url() }).is_err());
            let failure = failure.to_owned();
            let result = pb::BackupResult { id, url: url(), failure, ..Default::default() };
            assert!(ended(&mut data, &result).is_ok());
        }
        let backups = data.backups.unwrap_or_default();
        let ids = [backups.last_ordered, backups.last_good].map(|it| it.map(|result| result.id));
        assert_eq!((ids, backups.ordered), ([Some(2), Some(1)], None));
    }
}
