//! Every seed passes its target.

use mailrook_fuzz::{TARGETS, driver};

#[test]
fn every_fuzz_target_passes_its_seed_inputs() {
    for target in &TARGETS {
        driver::run(target, 1, 0);
    }
}
