//! Checks the history of one key for linearizability. Reads a JSON array of `Record` (`failures/load.py`) from standard
//! input, and prints `Ok`, `Illegal`, or `Unknown` if the search timed out.
use porcupine_rs::{Model, Operation, check_operations_timeout};
use std::{error::Error, io, time::Duration};

const SEARCH_MAX: Duration = Duration::from_secs(20);

/// A compare-and-set register that holds an ETag, or the empty string while the key is absent.
#[derive(Clone)]
struct Register;

#[derive(Clone, Debug)]
enum Request {
    Read(String),
    Refused(String),
    Write { value: String, expected: Option<String>, is_acknowledged: bool },
}

impl Model for Register {
    type State = String;
    type Op = Request;
    type Metadata = ();

    fn init() -> String {
        String::new()
    }

    fn step(state: &String, request: &Request) -> (bool, String) {
        match request {
            Request::Read(value) => (value == state, state.clone()),
            Request::Refused(expected) => (expected != state, state.clone()),
            Request::Write { expected: Some(expected), is_acknowledged, .. } if expected != state => {
                (!is_acknowledged, state.clone())
            }
            Request::Write { value, .. } => (true, value.clone()),
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let records: Vec<(String, u32, i64, i64, String, Option<String>)> = serde_json::from_reader(io::stdin().lock())?;
    let mut history = Vec::<Operation<Register>>::new();
    for (outcome, node, call_time, end, value, expected) in records {
        let (op, return_time) = match (outcome.as_str(), expected) {
            ("read", None) => (Request::Read(value), end),
            ("refused", Some(expected)) => (Request::Refused(expected), end),
            ("written", expected) => (Request::Write { value, expected, is_acknowledged: true }, end),
            // The write may take effect at any later time. Ordering it last is the same as never applying it.
            ("unknown", expected) => (Request::Write { value, expected, is_acknowledged: false }, i64::MAX),
            _ => return Err(format!("invalid record with outcome {outcome:?}").into()),
        };
        history.push(Operation { client_id: Some(node), call_time, return_time, op, metadata: None });
    }
    println!("{:?}", check_operations_timeout(&history, SEARCH_MAX));
    Ok(())
}
