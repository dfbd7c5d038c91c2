//! A small mutation fuzzer for parsers of untrusted input. It mutates valid inputs, and keeps mutating those that
//! produce a new result.
//!
//! `just fuzz 600` runs each parser for that many seconds, and `FUZZ_SEED` sets the seed. A failing input is
//! written to `storage-engine/tests/fuzz/<reader>/`, where it remains as a regression test.
use crate::random::SplitMix;
use std::collections::HashSet;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Changed inputs of a run that no time is given to: about half a second.
const RUNS: u64 = 20_000;
/// Longest changed input: what grows faster than its input shows below that.
const INPUT_BYTES_MAX: usize = 64 << 10;
/// How long one input may take, on a busy machine too.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Inputs with an answer of their own that are kept.
const KEPT_MAX: usize = 2_000;
/// What readers treat in a way of its own.
const WORDS: [&[u8]; 24] = [
    b"\0",
    b"\r\n",
    b"\n\n",
    b"\"",
    b"'",
    b"<",
    b">",
    b"&",
    b"%",
    b"%00",
    b"%2F",
    b"${",
    b"}",
    b"[",
    b"]",
    b"{",
    b"..",
    b"//",
    b"-1",
    b"0",
    b"99999999999999999999",
    b"\xff\xff\xff\xff\xff\xff\xff\xff",
    b"\xc3\x28",
    "ü\u{202e}".as_bytes(),
];

/// Reads `good` inputs and many changed ones. What `read` returns tells answers apart; it panics where the reader is wrong.
pub fn fuzz<A: Hash>(reader: &str, good: &[impl AsRef<[u8]>], read: impl Fn(&[u8]) -> A) {
    let (seconds, seed) = (number("FUZZ_SECONDS"), number("FUZZ_SEED").unwrap_or(1));
    let folder = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz").join(reader);
    let mut kept: Vec<Vec<u8>> = good.iter().map(|input| input.as_ref().to_vec()).chain(files(&folder)).collect();
    assert!(!kept.is_empty(), "{reader}: nothing to begin with");
    let mut answers: HashSet<u64> = kept.iter().map(|input| answer(&folder, input, &read)).collect();
    let (began, mut dice) = (Instant::now(), SplitMix(seed));
    for run in 0.. {
        match seconds {
            Some(seconds) if began.elapsed().as_secs() >= seconds => break,
            None if run == RUNS => break,
            _ => {}
        }
        let mut input = kept[dice.roll(kept.len())].clone();
        for _ in 0..=dice.roll(4) {
            change(&mut input, &kept, &mut dice);
        }
        input.truncate(INPUT_BYTES_MAX);
        if answers.insert(answer(&folder, &input, &read)) && kept.len() < KEPT_MAX {
            kept.push(input);
        }
    }
    eprintln!("{reader}: {} answers told apart", answers.len());
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{name} is no number: {text}")))
}

/// What broke the reader before, and other inputs worth a start.
fn files(folder: &Path) -> Vec<Vec<u8>> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = entries.filter_map(|entry| Some(entry.ok()?.path())).collect();
    paths.sort();
    paths.iter().map(|path| std::fs::read(path).expect("it was listed")).collect()
}

fn answer<A: Hash>(folder: &Path, input: &[u8], read: &impl Fn(&[u8]) -> A) -> u64 {
    let (began, mut hasher) = (Instant::now(), DefaultHasher::new());
    let broken = match catch_unwind(AssertUnwindSafe(|| read(input).hash(&mut hasher))) {
        Ok(()) if began.elapsed() < TIMEOUT => return hasher.finish(),
        Ok(()) => Box::new(format!("{} bytes took {:?}", input.len(), began.elapsed())),
        Err(panic) => panic,
    };
    input.hash(&mut hasher);
    let file = folder.join(format!("{:016x}", hasher.finish()));
    std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&file, input)).expect("write what broke the reader");
    eprintln!("this input breaks its reader: {}", file.display());
    resume_unwind(broken)
}

fn change(input: &mut Vec<u8>, kept: &[Vec<u8>], dice: &mut SplitMix) {
    let at = dice.roll(input.len() + 1);
    let end = at + dice.roll(input.len() - at + 1).min(1 << dice.roll(12));
    match dice.roll(8) {
        0 if at < input.len() => input[at] ^= 1 << dice.roll(8),
        1 if at < input.len() => input[at] = dice.roll(256) as u8,
        2 => drop(input.drain(at..end)),
        3 => {
            let twice = input[at..end].to_vec();
            input.splice(at..at, twice);
        }
        4 | 5 => drop(
            input.splice(at..if dice.roll(2) == 0 { at } else { end }, WORDS[dice.roll(WORDS.len())].iter().copied()),
        ),
        6 => {
            let other = &kept[dice.roll(kept.len())];
            let from = dice.roll(other.len() + 1);
            input.splice(at.., other[from..].iter().copied());
        }
        _ => input.truncate(end),
    }
}
