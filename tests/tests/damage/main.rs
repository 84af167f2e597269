//! One flipped bit stays small, for each size of site, kind of data, and activity that meets it:
//!
//! - What has an intact copy anywhere stays readable or is repaired.
//! - What has none is named.
//! - Other accounts keep getting mail. If a whole table is lost, those on other shards do.
//! - The advice in `status` works.
//!
//! Tests have names such as `two_nodes::index::copy`. They share nothing, and wait most of the
//! time: `cargo test --test damage -- --include-ignored --test-threads=8` is the quickest way to
//! run all. This is a separate binary because only top-level modules run side by side.

mod activity;
mod bit_flip;
mod case;
mod mail;
mod site;

/// Declares the tests of a site. Each row has the tiers of one kind of damage, by activity.
macro_rules! matrix {
    ($site:ident: $nodes:ident { $($row:ident: $damage:ident $tiers:tt)* }) => {
        mod $site {
            $(mod $row { matrix!(@row $nodes $damage $tiers); })*
        }
    };
    (@row $nodes:ident $damage:ident [$a:tt $b:tt $c:tt $d:tt $e:tt $f:tt]) => {
        matrix!(@tier $a delivery $nodes $damage Delivery);
        matrix!(@tier $b store $nodes $damage Store);
        matrix!(@tier $c copy $nodes $damage Copy);
        matrix!(@tier $d account_move $nodes $damage Move);
        matrix!(@tier $e catch_up $nodes $damage CatchUp);
        matrix!(@tier $f backup $nodes $damage Backup);
    };
    (@tier system $($case:ident)*) => { matrix!(@test "needs --system" $($case)*); };
    (@tier long $($case:ident)*) => { matrix!(@test "needs --long" $($case)*); };
    (@test $tier:tt $name:ident $nodes:ident $damage:ident $activity:ident) => {
        #[test]
        #[ignore = $tier]
        fn $name() {
            use crate::{activity::Activity, bit_flip::Damage, case::{Nodes, run}};
            run(Nodes::$nodes, Damage::$damage, Activity::$activity);
        }
    };
}

//                  delivery STORE  COPY   move   catch-up backup
matrix!(standalone: Standalone {
    body: Body     [long     long   long   long   long     long]
    part: Part     [system   long   long   long   long     long]
    index: Index   [long     long   long   long   long     long]
    footer: Footer [long     long   long   long   long     long]
});
matrix!(one_node: One {
    body: Body     [long     long   long   long   system   long]
    part: Part     [long     long   long   long   long     long]
    index: Index   [long     long   long   long   long     long]
    footer: Footer [long     long   long   long   long     long]
});
matrix!(two_nodes: Two {
    body: Body     [long     long   long   long   long     long]
    part: Part     [long     long   long   long   long     long]
    index: Index   [long     system long   long   long     long]
    footer: Footer [long     long   long   long   long     long]
});
matrix!(three_nodes: Three {
    body: Body     [long     long   long   long   long     long]
    part: Part     [long     long   long   long   long     long]
    index: Index   [long     long   long   long   long     long]
    footer: Footer [long     long   long   long   long     system]
});
