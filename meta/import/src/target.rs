//! Refuses imports that would repeat data: of a product into itself, and of a source that another
//! import copies to the same product.

use crate::ImportError;
use crate::lane::Lane;
use crate::origin::Origin;
use crate::server::Server;
use crate::wire;
use codis_client::Value;
use codis_conventions::connection;
use codis_conventions::info::{client_field, field};
use codis_conventions::reserved::FENCE_KEY;
use std::io;

/// The product that an import writes to, as its sources know it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Target {
    /// The run id of one of its proxies.
    run_id: String,
    /// The name of the product, or the run id if it has none.
    product: String,
}

impl Target {
    /// Asks the first proxy that answers.
    pub(crate) async fn of(proxies: &[Server]) -> io::Result<Self> {
        let mut target = Err(io::ErrorKind::NotConnected.into());
        for proxy in proxies {
            target = Self::ask(proxy).await;
            if target.is_ok() {
                break;
            }
        }
        target
    }

    async fn ask(proxy: &Server) -> io::Result<Self> {
        let mut socket = wire::connect(proxy).await?;
        let info = wire::good(wire::call(&mut socket, &[b"INFO", b"server"]).await?)?;
        let setting = wire::call(&mut socket, &[b"CONFIG", b"GET", b"product_name"]).await?;
        Ok(Self::new(run_id(&info.into_text()), setting.into_list().pop().map(Value::into_text)))
    }

    fn new(run_id: String, product: Option<String>) -> Self {
        let product = product.unwrap_or_else(|| run_id.clone());
        Self { run_id, product }
    }

    /// How imports to this target name their connections to a source.
    fn name_at(&self, source: &Server) -> String {
        let database = source.database.map_or_else(String::new, |database| format!("/{database}"));
        format!("codis-import:{}{database}", self.product)
    }

    /// Connects to a source.
    pub(crate) async fn connect(&self, source: &Server) -> Result<Origin, UnfitSource> {
        let name = self.name_at(source);
        let mut origin = Origin::named(source.clone(), &name);
        // Some hosted servers refuse these commands.
        let info =
            origin.call(&[b"INFO", b"server"]).await.map(Value::into_text).unwrap_or_default();
        let clients =
            origin.call(&[b"CLIENT", b"LIST"]).await.map(Value::into_text).unwrap_or_default();
        self.judge(&run_id(&info), &clients, &name).map(|()| origin)
    }

    /// `name` is that of the import's own connection. So if two imports start at the same time, at
    /// least one of them sees the other.
    fn judge(&self, run_id: &str, clients: &str, own: &str) -> Result<(), UnfitSource> {
        if run_id == self.run_id {
            return Err(UnfitSource::IsTarget);
        }
        let mut imports = Vec::new();
        for client in clients.lines() {
            let name = client_field(client, "name").unwrap_or_default();
            let proxy = connection::parse(name).map(|proxy| format!("{:016x}", proxy.process));
            if proxy.is_some_and(|process| self.run_id.starts_with(&process)) {
                return Err(UnfitSource::IsBehindTarget);
            }
            if overlap(name, own) {
                imports.push(client_field(client, "addr").unwrap_or_default());
            }
        }
        match imports[..] {
            // Servers list the oldest connection first.
            [other, _, ..] => Err(UnfitSource::OtherImport(other.to_owned())),
            _ => Ok(()),
        }
    }
}

/// Refuses a server of a product, which only its proxies may write to.
pub(crate) async fn refuse_managed(lane: &mut Lane) -> Result<(), ImportError> {
    match lane.call(0, &[b"EXISTS", FENCE_KEY.as_bytes()]).await?.integer() {
        Some(1) => Err(ImportError::Managed),
        _ => Ok(()),
    }
}

/// Why the data of a source must not be copied to this target.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UnfitSource {
    #[error("it is the target of this import")]
    IsTarget,
    #[error("it is a server of the product that this import writes to")]
    IsBehindTarget,
    #[error(
        "another import copies it to the same product, from {0}. Two would repeat each other's \
         commands: end one of them"
    )]
    OtherImport(String),
}

/// Whether the imports with these names copy the same keys. `codis-import:PRODUCT/2` copies
/// database 2 alone.
fn overlap(one: &str, other: &str) -> bool {
    let [(one, of_one), (other, of_other)] =
        [one, other].map(|name| name.split_once('/').map_or((name, None), |(a, b)| (a, Some(b))));
    one == other && (of_one == of_other || of_one.is_none() || of_other.is_none())
}

fn run_id(info: &str) -> String {
    field(info, "run_id").unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_must_not_be_part_of_the_target_or_already_copied_to_it() {
        let target = Target::new("00000000000000ff11".to_owned(), Some("shop".to_owned()));
        let import = "id=7 addr=10.0.0.9:5 name=codis-import:shop db=0\n";
        let name = target.name_at(&Server::at("a:1"));
        let judge = |run_id: &str, clients: &str| match target.judge(run_id, clients, &name) {
            Ok(()) => String::new(),
            Err(why) => why.to_string(),
        };
        assert_eq!(judge("a", import), "", "that is this import");
        assert_eq!(judge("a", "id=7 addr=a:1 name=codis-import:other\n"), "");
        assert!(judge("a", &import.repeat(2)).contains("from 10.0.0.9:5"));
        let part = "id=8 addr=10.0.0.8:5 name=codis-import:shop/2 db=0\n";
        assert!(judge("a", &format!("{part}{import}")).contains("from 10.0.0.8:5"));
        assert!(!overlap("codis-import:shop/1", "codis-import:shop/2"));
        assert!(judge("00000000000000ff11", import).contains("the target"));
        let proxy = |process| connection::name(&connection::bearer("token", process), 3);
        let client = |process| format!("id=3 addr=a:1 name={} db=0\n{import}", proxy(process));
        assert_eq!(judge("a", &client(0xfe)), "", "a proxy of another product");
        assert!(judge("a", &client(0xff)).contains("a server of the product"));
    }
}
