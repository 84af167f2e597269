//! HAProxy leads clients to nodes, with the manual's configuration.

use super::alone;
use super::balanced::lead_clients_to_nodes_that_work;

#[test]
#[ignore = "needs --system"]
fn haproxy_routes_clients_to_healthy_nodes() {
    let _turn = alone();
    lead_clients_to_nodes_that_work(|balancer, cluster| {
        let config = balancer.write_file("haproxy", "haproxy.cfg")?;
        let config = config.to_string_lossy();
        balancer.start(cluster, &["haproxy", "-db", "-f", &config])
    });
}
