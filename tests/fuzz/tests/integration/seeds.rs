//! Every seed passes its target; `MAILROOK_FUZZ_SEEDS=DIR` with `--ignored` writes them to `DIR/TARGET/`, for
//! libFuzzer.

use std::{fs, path::Path};

use mailrook_fuzz::{TARGETS, driver};

#[test]
fn every_fuzz_target_passes_its_seed_inputs() {
    for target in &TARGETS {
        driver::run(target, 1, 0);
    }
}

#[test]
#[ignore = "a tool: writes the corpus for libFuzzer"]
fn seed_inputs_are_written_to_the_corpus_directory() {
    let directory = std::env::var("MAILROOK_FUZZ_SEEDS").expect("MAILROOK_FUZZ_SEEDS=DIR");
    // A test runs in its crate's folder, and the variable is relative to the workspace.
    let workspace = Path::new("../..");
    for target in &TARGETS {
        let directory = workspace.join(&directory).join(target.name);
        fs::create_dir_all(&directory).expect("a directory that can be made");
        for (index, seed) in (target.seeds)().iter().enumerate() {
            let file = directory.join(format!("seed-{index}"));
            fs::write(file, seed).expect("a file that can be written");
        }
    }
}
