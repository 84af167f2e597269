//! Failover order of each virtual IP, chosen to keep the addresses evenly spread when nodes fail.
//!
//! VRRP and CARP elect the best-ranked live node for each address independently, so the balance
//! depends only on the ranks. With up to four nodes, the address counts of any two nodes differ by
//! at most one, whichever nodes fail. With more nodes, that holds for one failure; after two
//! simultaneous failures, they differ by at most two.

/// Number of simultaneous failures that the order is optimised for. More would leave most clusters
/// without a quorum.
const FAILURES: usize = 2;
/// Maximum rounds of improving the initial assignment. Three suffice for up to 32 addresses and 12
/// nodes.
const ROUNDS_MAX: usize = 20;

/// Returns the node indices in failover order for each address. The result is deterministic, so all
/// nodes agree on it.
pub fn takeover_orders(addresses: usize, nodes: usize) -> Vec<Vec<usize>> {
    let mut spread = Spread::new(nodes);
    let mut chosen: Vec<usize> = Vec::new();
    for _ in 0..addresses {
        let best = spread.cheapest();
        spread.put(best);
        chosen.push(best);
    }
    for _ in 0..ROUNDS_MAX {
        let before = chosen.clone();
        for candidate in &mut chosen {
            spread.take(*candidate);
            let best = spread.cheapest();
            if spread.cost(best) < spread.cost(*candidate) {
                *candidate = best;
            }
            spread.put(*candidate);
        }
        if chosen == before {
            break;
        }
    }
    let whole = |index: usize| complete(&spread.candidates[index].order, nodes);
    chosen.into_iter().map(whole).collect()
}

/// One possible choice of the top-ranked nodes in a virtual IP's failover order.
struct Candidate {
    order: Vec<usize>,
    /// Node that holds the address in each failure scenario.
    holders: Vec<usize>,
}

/// Number of addresses that each node holds, for each set of failed nodes.
struct Spread {
    candidates: Vec<Candidate>,
    /// Weights of the failure scenarios: a single failure counts more than a double failure.
    weights: Vec<u64>,
    loads: Vec<Vec<u64>>,
}

impl Spread {
    fn new(nodes: usize) -> Spread {
        let failures = failures(nodes);
        let candidate = |order: Vec<usize>| {
            let holder = |failed: &Vec<usize>| {
                let mut living = order.iter().filter(|node| !failed.contains(node));
                // The order is longer than the list of failed nodes, so a live node exists.
                living.next().copied().unwrap_or(0)
            };
            let holders = failures.iter().map(holder).collect();
            Candidate { order, holders }
        };
        // Each additional failed node makes the balance count much less.
        let weight =
            |failed: &Vec<usize>| (failed.len()..FAILURES).fold(1, |weight, _| weight * 12);
        Spread {
            candidates: first_choices(nodes).into_iter().map(candidate).collect(),
            weights: failures.iter().map(weight).collect(),
            loads: vec![vec![0; nodes]; failures.len()],
        }
    }

    /// Returns the increase in the sum of squared loads, which is smallest when loads are even.
    fn cost(&self, candidate: usize) -> u64 {
        let holders = self.candidates[candidate].holders.iter().enumerate();
        holders
            .map(|(failure, node)| self.weights[failure] * (2 * self.loads[failure][*node] + 1))
            .sum()
    }

    /// Returns the first candidate with the lowest cost.
    fn cheapest(&self) -> usize {
        let all = 0..self.candidates.len();
        all.min_by_key(|candidate| self.cost(*candidate)).unwrap_or(0)
    }

    fn put(&mut self, candidate: usize) {
        for (failure, node) in self.candidates[candidate].holders.iter().enumerate() {
            self.loads[failure][*node] += 1;
        }
    }

    fn take(&mut self, candidate: usize) {
        for (failure, node) in self.candidates[candidate].holders.iter().enumerate() {
            self.loads[failure][*node] -= 1;
        }
    }
}

/// Returns the sets of nodes that can fail together while at least one node survives.
fn failures(nodes: usize) -> Vec<Vec<usize>> {
    let mut all = vec![Vec::new()];
    let mut grown = all.clone();
    for _ in 0..FAILURES.min(nodes.saturating_sub(1)) {
        let more = |failed: &Vec<usize>| {
            let next = failed.last().map_or(0, |last| last + 1);
            let more = (next..nodes).map(|node| [&failed[..], &[node]].concat());
            more.collect::<Vec<_>>()
        };
        grown = grown.iter().flat_map(more).collect();
        all.extend(grown.iter().cloned());
    }
    all
}

/// Returns every ordered choice of N + 1 nodes, where N is the number of nodes that may fail.
fn first_choices(nodes: usize) -> Vec<Vec<usize>> {
    let mut orders = vec![Vec::new()];
    for _ in 0..=FAILURES.min(nodes.saturating_sub(1)) {
        let longer = |order: &Vec<usize>| {
            let others = (0..nodes).filter(|node| !order.contains(node));
            let longer = others.map(|node| [&order[..], &[node]].concat());
            longer.collect::<Vec<_>>()
        };
        orders = orders.iter().flat_map(longer).collect();
    }
    orders
}

/// Appends the remaining nodes in cyclic order, starting after the last chosen node.
fn complete(order: &[usize], nodes: usize) -> Vec<usize> {
    let last = order.last().copied().unwrap_or(0);
    let circle = (1..nodes).map(|step| (last + step) % nodes);
    let others = circle.filter(|node| !order.contains(node));
    order.iter().copied().chain(others).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Largest difference in address count between live nodes.
    fn difference(orders: &[Vec<usize>], nodes: usize, failed: u32) -> usize {
        let lives = |node: &usize| failed >> node & 1 == 0;
        let mut loads = vec![0; nodes];
        for order in orders {
            loads[order.iter().copied().find(|node| lives(node)).unwrap()] += 1;
        }
        let living = || (0..nodes).filter(lives).map(|node| loads[node]);
        living().max().unwrap() - living().min().unwrap()
    }

    #[test]
    fn addresses_stay_spread_whichever_nodes_fail() {
        for nodes in 1..=7 {
            for addresses in 1..=12 {
                let orders = takeover_orders(addresses, nodes);
                assert_eq!(orders.len(), addresses);
                for failed in 0..(1_u32 << nodes) - 1 {
                    let allowed = match failed.count_ones() {
                        _ if nodes <= 4 => 1,
                        0 | 1 => 1,
                        2 => 2,
                        _ => continue,
                    };
                    let found = difference(&orders, nodes, failed);
                    assert!(
                        found <= allowed,
                        "{addresses} on {nodes}, failed {failed:b}: {orders:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn every_node_is_in_every_order_once() {
        for nodes in [1, 2, 3, 9, 16] {
            for mut order in takeover_orders(5, nodes) {
                order.sort_unstable();
                assert_eq!(order, (0..nodes).collect::<Vec<_>>());
            }
        }
    }

    #[test]
    fn one_address_goes_from_node_to_node() {
        assert_eq!(takeover_orders(1, 3), [[0, 1, 2]]);
        assert_eq!(takeover_orders(2, 3), [[0, 1, 2], [2, 1, 0]]);
    }
}
