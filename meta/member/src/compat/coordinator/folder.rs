//! Entries in a folder, in the layout of Codis: the entry `/a/b` is the file `data/a/b`.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;

use super::{Coordinator, Entry, ROOT, path_of};

/// How often a file is compared with what was written.
const LOOK_EVERY: Duration = Duration::from_secs(5);

fn file(folder: &Coordinator, path: &str) -> PathBuf {
    PathBuf::from(format!("{}/data{path}", folder.addr))
}

/// A file that has been written. Dropping this removes it, unless somebody has replaced it.
pub(super) struct Held {
    file: PathBuf,
    json: String,
}

impl Held {
    pub(super) fn make(folder: &Coordinator, entry: &Entry) -> Result<Self, String> {
        let file = file(folder, &entry.path);
        let beside = file.with_extension(std::process::id().to_string());
        let write = || {
            file.parent().map(fs::create_dir_all).transpose()?;
            // Others may write to the folder, so no link of theirs is followed.
            io::Write::write_all(&mut fs::File::create_new(&beside)?, entry.json.as_bytes())?;
            fs::rename(&beside, &file)
        };
        match write() {
            Ok(()) => Ok(Self { file, json: entry.json.clone() }),
            Err(error) => {
                let _ = fs::remove_file(&beside);
                Err(format!("{}: {error}", file.display()))
            }
        }
    }

    fn is_there(&self) -> bool {
        fs::read(&self.file).is_ok_and(|json| json == self.json.as_bytes())
    }

    pub(super) async fn lost(&mut self) -> String {
        while self.is_there() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        "it was deleted or replaced".to_owned()
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        if self.is_there() {
            // The next leader replaces a file that stays.
            let _ = fs::remove_file(&self.file);
        }
    }
}

/// The entry of a product, or else those of all products.
pub(super) fn read(folder: &Coordinator, product: Option<&str>) -> Result<Vec<Vec<u8>>, String> {
    let products: Vec<String> = match product {
        Some(product) => vec![product.to_owned()],
        None => {
            let all = fs::read_dir(file(folder, ROOT)).into_iter().flatten().flatten();
            all.filter_map(|entry| entry.file_name().into_string().ok()).collect()
        }
    };
    let read = products.iter().map(|product| fs::read(file(folder, &path_of(product))));
    let found =
        read.filter(|read| !read.as_ref().is_err_and(|it| it.kind() == ErrorKind::NotFound));
    found.collect::<Result<_, _>>().map_err(|error| error.to_string())
}
