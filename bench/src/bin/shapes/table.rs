//! The table of CPU times.

use crate::forwarder;
use crate::list::Shape;
use codis_bench::{CODIS, EPOLL};

/// The names of a [deployed](codis_bench::Deployed) product's proxies.
pub(crate) const DEPLOYED: &str = "codis-proxy, deployed";
pub(crate) const DEPLOYED_EPOLL: &str = "codis-proxy, deployed, epoll";

const OURS: [&str; 4] = [CODIS, EPOLL, DEPLOYED, DEPLOYED_EPOLL];

/// The median CPU time per request of each contender that supports a shape, in microseconds.
pub(crate) type Costs = Vec<(String, f64)>;

/// A shape, and its costs over loopback and then over veth.
pub(crate) type Row = (Shape, Vec<Costs>);

fn cheapest(costs: &Costs, counts: impl Fn(&str) -> bool) -> Option<f64> {
    costs.iter().filter(|(name, _)| counts(name)).map(|(_, cost)| *cost).min_by(f64::total_cmp)
}

fn is_peer(name: &str) -> bool {
    !OURS.contains(&name) && !name.starts_with(forwarder::NAME)
}

/// The cost of one of [`OURS`] compared with that of the cheapest peer.
fn ratio(costs: &Costs, ours: &str) -> Option<f64> {
    Some(cheapest(costs, |name| name == ours)? / cheapest(costs, is_peer)?)
}

/// A number with three digits.
fn cost_text(cost: f64) -> String {
    let decimals = usize::from(cost < 100.0) + usize::from(cost < 10.0);
    format!("{cost:.decimals$}")
}

fn ratio_text(ratio: f64) -> String {
    if ratio < 1.0 { format!("{ratio:.2}") } else { format!("**{ratio:.2}**") }
}

/// Markdown with the costs over loopback, and the ratio for each network.
pub(crate) fn markdown(peers: &[&str], networks: &[&str], rows: &[Row]) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let columns = [&OURS, peers, &[forwarder::NAME]].concat();
    let short = |title: &&str| title.replace(&format!("{CODIS}, "), "");
    let titles = ["µs"].iter().chain(&columns).chain(networks).map(short);
    let mut text = line(&titles.collect::<Vec<_>>());
    text += &format!("|---|{}\n", "--:|".repeat(columns.len() + networks.len()));
    let row = |(shape, costs): &Row| {
        let cost = |column: &&str| {
            let is_its = |name: &str| {
                name == *column || *column == forwarder::NAME && name.starts_with(column)
            };
            cheapest(&costs[0], is_its).map(cost_text).unwrap_or_default()
        };
        let ratios =
            costs.iter().map(|costs| ratio(costs, CODIS).map(ratio_text).unwrap_or_default());
        let cells = [shape.name.to_owned()].into_iter().chain(columns.iter().map(cost));
        line(&cells.chain(ratios).collect::<Vec<_>>())
    };
    let (common, others): (Vec<&Row>, Vec<&Row>) = rows.iter().partition(|it| it.0.is_common());
    let mean = |network: usize, ours: &str| {
        let logs = common.iter().map(|(_, costs)| ratio(&costs[network], ours).map(f64::ln));
        let sum: Option<f64> = logs.sum();
        sum.map(|sum| ratio_text((sum / common.len() as f64).exp())).unwrap_or_default()
    };
    text.extend(common.iter().map(|it| row(it)));
    if !common.is_empty() {
        let mut cells = vec!["**mean ratio**".to_owned()];
        cells.extend(OURS.map(|ours| mean(0, ours)));
        cells.resize(1 + columns.len(), String::new());
        cells.extend((0..networks.len()).map(|network| mean(network, CODIS)));
        text += &line(&cells);
    }
    text.extend(others.into_iter().map(row));
    text.replace("|  |", "| |").replace("|  |", "| |")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::list::SHAPES;

    #[test]
    fn the_mean_compares_with_the_cheapest_peer_in_the_shapes_that_all_support() {
        let costs = |ours: f64, peers: &[(&str, f64)]| {
            let others =
                [(CODIS, ours), (EPOLL, 0.4), (DEPLOYED, ours * 1.5), ("forwarder, copy", 0.2)];
            let all = others.iter().chain(peers).map(|(name, cost)| ((*name).to_owned(), *cost));
            vec![all.collect()]
        };
        let rows = [
            (SHAPES[0], costs(1.0, &[("a", 8.0), ("b", 16.0)])),
            (SHAPES[1], costs(400.0, &[("a", 900.0), ("b", 200.0)])),
            (SHAPES[21], costs(3.0, &[])),
        ];
        let expected = "\
            | µs | codis-proxy | epoll | deployed | deployed, epoll | a | b | forwarder | loopback |\n\
            |---|--:|--:|--:|--:|--:|--:|--:|--:|\n\
            | GET | 1.00 | 0.40 | 1.50 | | 8.00 | 16.0 | 0.20 | 0.12 |\n\
            | GET, P=16 | 400 | 0.40 | 600 | | 900 | 200 | 0.20 | **2.00** |\n\
            | **mean ratio** | 0.50 | 0.01 | 0.75 | | | | | 0.50 |\n\
            | MULTI | 3.00 | 0.40 | 4.50 | | | | 0.20 | |\n";
        assert_eq!(markdown(&["a", "b"], &["loopback"], &rows), expected);
    }
}
