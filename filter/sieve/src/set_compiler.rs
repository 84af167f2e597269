//! Compiles scripts that are held in memory together.

use crate::limits::SET_MEMORY_BYTES_MAX;
use crate::{CompileErrors, CompileOptions, Diagnostic, Script, compile};

/// Compiles the scripts of one account within [`SET_MEMORY_BYTES_MAX`]. The size of their text does
/// not bound their memory, because a short regular expression can compile to megabytes.
#[derive(Debug, Default)]
pub struct SetCompiler {
    memory_bytes: usize,
}

impl SetCompiler {
    /// Compiles a script with the default options. The script that exceeds the limit is an error,
    /// and so is every later one. The first always fits.
    pub fn compile(&mut self, source: &[u8]) -> Result<Script, CompileErrors> {
        if self.memory_bytes <= SET_MEMORY_BYTES_MAX {
            let script = compile(source, &CompileOptions::default())?;
            self.memory_bytes += script.memory_bytes();
            if self.memory_bytes <= SET_MEMORY_BYTES_MAX {
                return Ok(script);
            }
        }
        let message = "the account's scripts have too many regular expressions in total; \
                       remove scripts that are not used";
        Err(CompileErrors(vec![Diagnostic { line: 1, column: 1, message: message.into() }]))
    }
}
