//! The products, and the addresses of their members.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use codis_member::coordinator::{Coordinator, Dashboard};
use serde::Deserialize;
use tokio::sync::watch;

/// How often the list is read again, and how often while it is empty.
const READ_EVERY: Duration = Duration::from_secs(5);
const READ_EVERY_EMPTY: Duration = Duration::from_secs(1);

/// The members of each product, in the order in which they are tried.
pub(crate) type Products = BTreeMap<String, Vec<String>>;

/// Where the list comes from.
pub(crate) enum Source {
    File(PathBuf),
    Coordinator(Coordinator),
}

impl Source {
    /// A file, which must be valid now.
    pub(crate) fn file(path: PathBuf) -> Result<Self, String> {
        read_file(&path).map(|_| Self::File(path))
    }

    /// Updates the list. A product stays when its entry in a coordinator goes, because its members
    /// may well be running.
    async fn read(&self, known: &Products) -> Result<Products, String> {
        match self {
            Self::File(path) => read_file(path),
            Self::Coordinator(coordinator) => {
                let entry = |Dashboard { product_name, admin_addr, members }| {
                    (product_name, if members.is_empty() { vec![admin_addr] } else { members })
                };
                let found = coordinator.dashboards(None).await?.into_iter().map(entry);
                let found =
                    found.filter(|(name, _)| codis_state::check_name("product", name).is_ok());
                Ok(known.clone().into_iter().chain(found).collect())
            }
        }
    }
}

fn read_file(path: &Path) -> Result<Products, String> {
    #[derive(Deserialize)]
    struct Listed {
        name: String,
        dashboard: String,
    }
    let failed = |why: String| format!("cannot use --dashboard-list {}: {why}", path.display());
    let text = codis_service::text_file::read(path).map_err(|error| failed(error.to_string()))?;
    let listed: Vec<Listed> = serde_json::from_str(&text).map_err(|it| failed(it.to_string()))?;
    let mut products = Products::new();
    for Listed { name, dashboard } in listed {
        // The name becomes part of a page and of a path.
        codis_state::check_name("product", &name).map_err(|refusal| failed(refusal.message))?;
        products.entry(name).or_default().push(dashboard);
    }
    Ok(products)
}

/// Reads the list now, and keeps it up to date in a task.
pub(crate) async fn follow(source: Source) -> watch::Receiver<Products> {
    let mut read = source.read(&Products::new()).await;
    let (list, products) = watch::channel(read.clone().unwrap_or_default());
    tokio::spawn(async move {
        let mut last_failure = None;
        loop {
            let failure = read.map(|products| list.send_replace(products)).err();
            if let Some(why) = failure.as_ref().filter(|_| failure != last_failure) {
                tracing::warn!("{why}. The last list of products stays");
            }
            last_failure = failure;
            let known = list.borrow().clone();
            tokio::time::sleep(if known.is_empty() { READ_EVERY_EMPTY } else { READ_EVERY }).await;
            read = source.read(&known).await;
        }
    });
    products
}
