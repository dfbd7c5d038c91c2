//! Expands ranges in drive paths, in MinIO's syntax (`/mnt/disk{0...7}`) or the shell's (`{0..7}`), and
//! finds drives that share a disk.
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// A bound on the expansion. The configuration enforces the lower limit on the number of drives.
const EXPANDED_PATHS_MAX: usize = 255;

/// Expands a pattern into its paths, in order. A pattern without braces is a single path.
///
/// # Errors
/// A range is malformed or too large.
pub fn expand(pattern: &str) -> Result<Vec<String>, String> {
    let Some((before, rest)) = pattern.split_once('{') else { return Ok(vec![pattern.into()]) };
    let wrong = || format!("invalid path range `{pattern}`: expected a form such as /mnt/disk{{0...7}}");
    let (range, after) = rest.split_once('}').ok_or_else(wrong)?;
    let (first, last) = range.split_once("...").or_else(|| range.split_once("..")).ok_or_else(wrong)?;
    let number = |text: &str| text.parse::<usize>().map_err(|_| wrong());
    let (from, to) = (number(first)?, number(last)?);
    if from > to || to - from >= EXPANDED_PATHS_MAX {
        return Err(format!(
            "invalid path range `{pattern}`: it must ascend and cover at most {EXPANDED_PATHS_MAX} paths"
        ));
    }
    // {00...15} keeps its zeros, as shells do.
    let width = if first.starts_with('0') { first.len() } else { 0 };
    let tails = expand(after)?;
    let of = |n: usize| tails.iter().map(move |tail| format!("{before}{n:0width$}{tail}"));
    let paths: Vec<String> = (from..=to).flat_map(of).collect();
    if paths.len() > EXPANDED_PATHS_MAX {
        Err(format!("`{pattern}` expands to more than {EXPANDED_PATHS_MAX} paths"))
    } else {
        Ok(paths)
    }
}

/// Returns two directories that are on the same file system, or would be created on it.
pub fn sharing_a_file_system(dirs: &[PathBuf]) -> Option<(&Path, &Path)> {
    let mut by_device = BTreeMap::new();
    dirs.iter().map(PathBuf::as_path).find_map(|dir| {
        let device = dir.ancestors().find_map(|existing| existing.metadata().ok())?.dev();
        Some((by_device.insert(device, dir)?, dir))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_stand_for_the_paths_people_mean() {
        for (pattern, paths) in [
            ("/mnt/a", vec!["/mnt/a"]),
            ("/mnt/disk{1...3}", vec!["/mnt/disk1", "/mnt/disk2", "/mnt/disk3"]),
            ("/mnt/disk{1..2}/isthmus", vec!["/mnt/disk1/isthmus", "/mnt/disk2/isthmus"]),
            ("d{08...10}", vec!["d08", "d09", "d10"]),
            ("d{9...11}", vec!["d9", "d10", "d11"]),
            ("a{0...1}/b{0...1}", vec!["a0/b0", "a0/b1", "a1/b0", "a1/b1"]),
        ] {
            assert_eq!(expand(pattern).unwrap(), paths, "{pattern}");
        }
    }

    #[test]
    fn a_wrong_range_is_refused_with_a_right_one() {
        for pattern in
            ["d{1...", "d{1-4}", "d{a...b}", "d{4...1}", "d{0...99999999999}", "d{0...999}", "{0...99}{0...99}"]
        {
            let said = expand(pattern).unwrap_err();
            assert!(said.contains(pattern), "{said}");
        }
    }
}
