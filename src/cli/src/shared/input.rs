//! Reads the text file that an argument names.
use anyhow::anyhow;
use std::path::Path;
use storage_core::text_file;

/// Reads a file, or standard input if its name is `-`.
pub fn read(file: &Path) -> anyhow::Result<String> {
    if file != Path::new("-") {
        return text_file::load(file);
    }
    text_file::read_from(std::io::stdin()).map_err(|error| anyhow!("cannot read standard input: {error}"))
}
