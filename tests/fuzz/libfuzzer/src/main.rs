//! Runs the target that `MAILROOK_FUZZ_TARGET` names. The command line belongs to libFuzzer.
//!
//! With `MAILROOK_FUZZ_SEEDS=DIR`, it instead prepares `DIR/TARGET` for each target, and prints
//! their names.

#![no_main]

use std::{env, fs, io, path::Path, process, sync::LazyLock};

use mailrook_fuzz::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("MAILROOK_FUZZ_TARGET").unwrap_or_default();
    let target = TARGETS.into_iter().find(|target| target.name == name);
    target.unwrap_or_else(|| {
        let names = TARGETS.map(|target| target.name).join(", ");
        eprintln!("set MAILROOK_FUZZ_TARGET to one of: {names}");
        process::exit(2)
    })
});

libfuzzer_sys::fuzz_target!(init: start(), |input: &[u8]| (TARGET.run)(input));

fn start() {
    if let Some(root) = env::var_os("MAILROOK_FUZZ_SEEDS") {
        for target in &TARGETS {
            prepare(target, &Path::new(&root).join(target.name)).expect("a writable directory");
            println!("{}", target.name);
        }
        process::exit(0);
    }
    LazyLock::force(&TARGET);
}

/// Writes a target's seeds, dictionary and libFuzzer options.
fn prepare(target: &Target, directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory.join("corpus"))?;
    for (index, seed) in (target.seeds)().iter().enumerate() {
        fs::write(directory.join(format!("corpus/seed-{index}")), seed)?;
    }
    // libFuzzer refuses an empty file and an empty word.
    let mut dictionary = format!("# {}\n", target.name);
    for word in target.dictionary.iter().filter(|word| !word.is_empty()) {
        let escaped: String = word.iter().map(|byte| format!("\\x{byte:02x}")).collect();
        dictionary += &format!("\"{escaped}\"\n");
    }
    fs::write(directory.join("dictionary"), dictionary)?;
    let options = format!("-dict=dictionary\n-max_len={}\n", target.len_max);
    fs::write(directory.join("options"), options)
}
