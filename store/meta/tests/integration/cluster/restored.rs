//! Directories that are restored from a backup to new machines.

use mailrook_kv::{KvStore, ReadView, WriteOverlay};
use mailrook_meta::{
    CaKeyPair, MetaAnswer, MetaCommand, MetaQuery, PrivateKeyPem, SETTING_FORMER_REPLICAS,
    SETTING_SITE_STATE, SITE_STATE_RESTORED, adopt_machines, forget_machines, machine_records,
};
use mailrook_types::Domain;

use crate::cluster::rig::{Group, join, node, place, token};

#[test]
fn a_new_first_node_takes_the_place_of_all_others() {
    let mut group = Group::with_nodes(3);
    let domain = Domain::parse("example.org").unwrap();
    group.done(MetaCommand::AddDomain(domain.clone()));
    group.done(place(0, 0, &[1]));
    group.done(place(0, 1, &[1, 2, 3]));
    group.done(place(1, 0, &[2]));
    group.done(token(7, 60_000));
    group.done(MetaCommand::AddShards { to: 3 });
    group.done(MetaCommand::PutClusterCa {
        epoch_before: 0,
        trusted: vec!["old".to_owned()],
        signer: CaKeyPair { certificate: "old".to_owned(), key: PrivateKeyPem::new("key") },
    });

    let batch = {
        let base = group.store.snapshot();
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        forget_machines(&mut view).unwrap();
        view.into_batch()
    };
    group.store.write(batch).unwrap();

    let setting = |name: &str| group.ask(MetaQuery::Setting(name.to_owned()));
    assert_eq!(setting(SETTING_FORMER_REPLICAS), MetaAnswer::Setting(Some(b"3".to_vec())));
    assert_eq!(setting(SETTING_SITE_STATE), MetaAnswer::Setting(Some(SITE_STATE_RESTORED.into())));
    assert!(group.nodes().is_empty());
    assert_eq!(group.ask(MetaQuery::ClusterCa), MetaAnswer::ClusterCa(None));
    group.refused(join(7, node(9)));
    let placed = group.placement();
    assert_eq!(placed.len(), 4, "all groups are known");
    assert!(placed.iter().all(|record| record.epoch == 0));
    // The new machine may have the name of an old one.
    let mut new = node(9);
    new.name = "mail1".to_owned();
    group.done(MetaCommand::AnnounceNode(new));
    group.done(place(1, 0, &[9]));
    let domains = MetaQuery::Domains { after: None, limit: 9 };
    assert!(matches!(group.ask(domains), MetaAnswer::Domains(all) if all[0].domain == domain));
}

#[test]
fn running_cluster_keeps_its_nodes_in_a_restored_directory() {
    let (running, restored) = (Group::with_nodes(2), Group::with_nodes(3));
    let records = machine_records(&running.store.snapshot()).unwrap();
    let batch = {
        let base = restored.store.snapshot();
        let mut view = WriteOverlay::new(&base as &dyn ReadView);
        forget_machines(&mut view).unwrap();
        adopt_machines(&mut view, records);
        view.into_batch()
    };
    restored.store.write(batch).unwrap();
    assert_eq!(restored.nodes(), running.nodes());
}
