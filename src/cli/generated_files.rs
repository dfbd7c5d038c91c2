//! Writes or checks the generated files that are kept in the repository, such as CRDs and dashboards.
use isthmus_support::exit;
use std::path::Path;
use storage_core::durable;

/// Generated files of one kind.
pub(super) struct GeneratedFiles<'a> {
    /// The command that generates the files.
    pub command: &'static str,
    /// The name for these files in messages, such as "dashboards".
    pub what: &'static str,
    /// The name and content of each file.
    pub all: &'a [(String, String)],
}

impl GeneratedFiles<'_> {
    /// Writes the files to `dir`, creating it if needed, and returns the exit code.
    pub fn write(&self, dir: &Path) -> u8 {
        let write = |file: &Path, text: &str| {
            durable::write_output(file, text, durable::ORDINARY).map_err(|e| (file.to_path_buf(), e))
        };
        let made = durable::create_dir_all(dir).map_err(|e| (dir.to_path_buf(), e));
        match made.and_then(|()| self.all.iter().try_for_each(|(file, text)| write(&dir.join(file), text))) {
            Ok(()) => {
                say!("WRITTEN  {} {} in {}", self.all.len(), self.what, dir.display());
                exit::OK
            }
            Err((path, e)) => {
                eprintln!("isthmus tools {}: cannot write {}: {e}", self.command, path.display());
                exit::INTERNAL
            }
        }
    }

    /// Prints which files in `dir` differ from what this version would write; returns the exit code.
    pub fn check(&self, dir: &Path) -> u8 {
        let differs = |(file, text): &&(String, String)| {
            std::fs::read_to_string(dir.join(file)).ok().as_deref() != Some(text.as_str())
        };
        let differing: Vec<&str> = self.all.iter().filter(differs).map(|(file, _)| file.as_str()).collect();
        if differing.is_empty() {
            say!("EQUAL  {} in {}: up to date", self.what, dir.display());
            return exit::OK;
        }
        let (command, dir) = (self.command, dir.display());
        say!("DIFFERENT  {}; to regenerate, run: isthmus tools {command} --dir {dir}", differing.join(", "));
        exit::DEGRADED
    }
}
