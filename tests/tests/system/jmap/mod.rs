//! JMAP on three nodes: a client of others at its work, news of mail that another node took, and nodes that are killed
//! between the calls of a client.
#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "a test")]

mod contacts;
mod jmap_client;
mod news;
mod nodes;
mod nodes_die;
mod principals;
mod replayed_clients;
mod scheduled;
mod sharing;
mod sieve;
mod word_index;

use nodes::Nodes;

/// One test, as the start of a cluster takes longer than each part.
#[test]
fn jmap_clients_read_write_and_sync_mail() {
    read_write_and_follow_mail();
}

#[test]
#[ignore = "needs --long"]
fn jmap_clients_read_write_and_sync_mail_despite_node_kills() {
    nodes_die::between_all_calls(&mut read_write_and_follow_mail());
}

fn read_write_and_follow_mail() -> Nodes {
    let nodes = Nodes::start();
    jmap_client::works(&nodes);
    principals::colleagues_are_found_with_the_same_id_and_state_at_every_node(&nodes);
    replayed_clients::send_mail(&nodes);
    news::arrive_at_another_node(&nodes);
    sieve::script_is_shared_with_other_protocols_and_files_mail(&nodes);
    contacts::cards_are_the_same_at_every_node_and_move_with_the_account(&nodes);
    sharing::a_guest_sees_only_the_shared_mailbox_until_it_is_revoked(&nodes);
    nodes
}
