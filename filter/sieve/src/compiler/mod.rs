//! Checks a parsed script against its extensions and builds the [`program`](crate::program).
//!
//! Code that can never run, such as a rule that an editor disabled with `if false`, may have
//! errors: Pigeonhole does not check it, and RFC 5463 depends on that. They become warnings.

mod actions;
mod arguments;
mod changes;
mod comparisons;
mod conditions;
mod control;
mod lints;
mod strings;

use std::hash::{DefaultHasher, Hasher};

use crate::diagnostic::{Position, Problem};
use crate::limits::DIAGNOSTICS_MAX;
use crate::program::Variable;
use crate::{CompileErrors, CompileOptions, Script, capability, syntax};

/// Memory of a compiled script for each byte of its source, roughly, for densely written rules.
const MEMORY_PER_SOURCE_BYTE: usize = 16;

/// Checks and compiles a script.
pub fn compile(source: &[u8], options: &CompileOptions) -> Result<Script, CompileErrors> {
    let locate = |problems: Vec<Problem>| {
        let mut diagnostics: Vec<_> =
            problems.into_iter().map(|problem| problem.locate(source)).collect();
        diagnostics.sort_by_key(|diagnostic| (diagnostic.line, diagnostic.column));
        diagnostics
    };
    let (len, len_max) = (source.len(), options.script_bytes_max);
    let parsed = if len > len_max {
        let start = Position { line: 1, offset: 0 };
        Err(start.problem(format!("the script has {len} bytes; the limit is {len_max}")))
    } else {
        syntax::parse(source)
    };
    let nodes = parsed.map_err(|problem| CompileErrors(locate(vec![problem])))?;
    let mut compiler = Compiler::default();
    let commands = compiler.top_level(&nodes);
    if !compiler.errors.is_empty() {
        return Err(CompileErrors(locate(compiler.errors)));
    }
    let mut hasher = DefaultHasher::new();
    hasher.write(source);
    compiler.script.includes.sort();
    compiler.script.includes.dedup();
    Ok(Script {
        commands,
        has_variables: compiler.has("variables"),
        fingerprint: hasher.finish(),
        warnings: locate(compiler.warnings),
        memory_bytes: size_of::<Script>() + len * MEMORY_PER_SOURCE_BYTE + compiler.regex_bytes,
        ..compiler.script
    })
}

type Compiled<T> = Result<T, Problem>;

#[derive(Default)]
struct Compiler {
    enabled: Vec<&'static str>,
    /// The script being built, including the metadata that callers can query.
    script: Script,
    errors: Vec<Problem>,
    warnings: Vec<Problem>,
    /// Variables by name in lower case.
    variables: std::collections::BTreeMap<String, Variable>,
    /// Names of the enclosing `foreverypart` loops, outermost first.
    loops: Vec<Option<Vec<u8>>>,
    is_unreachable: bool,
    regex_bytes: usize,
}

impl Compiler {
    fn has(&self, extension: &str) -> bool {
        self.enabled.contains(&extension)
    }

    /// Checks that the script has required the extension that defines a command, test or tag.
    fn need(&self, extension: &str, at: Position, name: &str) -> Compiled<()> {
        if self.has(extension) {
            return Ok(());
        }
        Err(at
            .problem(format!("'{name}' needs require \"{extension}\" at the start of the script")))
    }

    /// Returns the extensions that a capability enables, unless it is unknown.
    fn available(&self, name: &[u8]) -> Option<Vec<&'static str>> {
        let extensions = capability::enabled_by(name);
        (!extensions.is_empty()).then_some(extensions)
    }

    fn enable(&mut self, extensions: Vec<&'static str>) {
        for extension in extensions {
            if !self.has(extension) {
                self.enabled.push(extension);
            }
        }
    }

    /// Records an error, so that compiling can continue and find more.
    fn report<T>(&mut self, result: Compiled<T>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            // With `ihave`, such code is meant for another server.
            Err(_) if self.is_unreachable && self.has("ihave") => {}
            Err(problem) if self.is_unreachable => self.warn(problem),
            Err(problem) if self.errors.len() < DIAGNOSTICS_MAX => self.errors.push(problem),
            Err(_) => {}
        }
        None
    }

    fn warn(&mut self, problem: Problem) {
        if self.warnings.len() < DIAGNOSTICS_MAX {
            self.warnings.push(problem);
        }
    }

    /// Compiles a branch. If `is_unreachable`, its errors become warnings.
    fn branch<T>(&mut self, is_unreachable: bool, compile: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.is_unreachable;
        self.is_unreachable |= is_unreachable;
        let result = compile(self);
        self.is_unreachable = outer;
        result
    }
}
