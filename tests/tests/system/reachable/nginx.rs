//! nginx leads clients to nodes, with the manual's configuration and script.

use super::alone;
use super::balanced::lead_clients_to_nodes_that_work;

#[test]
#[ignore = "needs --long"]
fn nginx_routes_clients_to_healthy_nodes() {
    let _turn = alone();
    lead_clients_to_nodes_that_work(|balancer, cluster| {
        let folder = balancer.folder.join("nginx");
        let folder = folder.to_string_lossy();
        // The machine's own nginx keeps its files.
        balancer.run(&["cp", "-a", "/etc/nginx", &folder])?;
        balancer.run(&["rm", "-f", &format!("{folder}/sites-enabled/default")])?;
        balancer.write_file("nginx", "nginx/modules-enabled/90-mailrook.conf")?;
        balancer.run(&["mount", "--bind", &folder, "/etc/nginx"])?;
        balancer.run(&["mount", "-t", "tmpfs", "none", "/var/log/nginx"])?;
        let script = balancer.write_file("sh", "mailrook-nginx")?;
        balancer.start(cluster, &["sh", &script.to_string_lossy()])?;
        // The script's first file has to be there.
        let wait = "until [ -e /etc/nginx/mailrook/upstreams.conf ]; do sleep 0.1; done";
        balancer.run(&["sh", "-c", wait])?;
        balancer.start(cluster, &["nginx", "-g", "daemon off;"])
    });
}
