//! Backs up the data of a product, and reads it back as it was at any second.
//!
//! A *series* in a store has a snapshot of each group, and a log with the groups' writes since.
//! *Marks* in the log name an offset in the writes of each group. Together these are the product at
//! one moment. A single backup is a series that ends with its first mark.
//!
//! - [`capture`] runs on the leader, and writes series.
//! - [`Catalogue`] lists each [`Series`], and [`restore`] reads them.
//! - [`format`](mod@format) and `names` are the stored format, `layout` the topology in it, and
//!   `store` reaches folders and S3.

pub mod capture;
mod catalogue;
mod error;
pub mod format;
mod layout;
pub mod moment;
mod names;
pub mod restore;
mod series;
mod store;

pub use catalogue::{Catalogue, Contents, Point};
pub use error::{BackupError, Result};
pub use layout::{Layout, SavedUser};
pub use names::{Kind, SeriesName};
pub use series::Series;
pub use store::{Retries, Store};
