//! [`Resolver`]: resolves the members' names in the background, so that no connection waits for a name server.
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::sync::watch;
use tokio::time::Instant;

/// The duration from which a lookup counts as slow, because it has waited for a name server that does not answer.
const SLOW: Duration = Duration::from_secs(2);
/// How many lookups in a row must be slow or fail before that is reported.
const REPORTED_AFTER: u32 = 2;

#[derive(Default)]
struct Name {
    /// The result of the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    problem: String,
    bad_lookups: u32,
}

/// The last known addresses, by `host:port`.
#[derive(Default)]
pub struct Resolver(watch::Sender<BTreeMap<String, Name>>);

impl Resolver {
    /// Looks a name up again, however long that takes. Returns whether the answer came promptly.
    pub async fn refresh(&self, address: &str) -> bool {
        let begun = Instant::now();
        let found = lookup_host(address).await.map(Vec::from_iter);
        self.record(address, found, begun.elapsed())
    }

    fn record(&self, address: &str, found: io::Result<Vec<SocketAddr>>, took: Duration) -> bool {
        let is_good = found.is_ok() && took < SLOW;
        self.0.send_modify(|names| {
            let name = names.entry(address.to_owned()).or_default();
            name.bad_lookups = if is_good { 0 } else { name.bad_lookups.saturating_add(1) };
            match found {
                Ok(addresses) => {
                    name.addresses = addresses;
                    name.problem = format!("resolving {address} takes {} s", took.as_secs());
                }
                Err(error) => name.problem = format!("cannot resolve {address}: {error}"),
            }
        });
        is_good
    }

    /// Returns the last known addresses. It waits only for the first lookup of a name.
    pub async fn addresses(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(literal) = address.parse() {
            return Ok(vec![literal]);
        }
        let mut names = self.0.subscribe();
        let names = names.wait_for(|names| names.contains_key(address)).await.map_err(io::Error::other)?;
        let Name { addresses, problem, .. } = &names[address];
        if addresses.is_empty() { Err(io::Error::other(problem.clone())) } else { Ok(addresses.clone()) }
    }

    /// Says what is wrong with the lookups of a name, if anything is.
    pub fn problem(&self, address: &str) -> Option<String> {
        let names = self.0.borrow();
        let name = names.get(address).filter(|name| name.bad_lookups >= REPORTED_AFTER)?;
        Some(format!("{}; check its name servers", name.problem))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_last_address_outlasts_failed_lookups_and_lasting_trouble_is_reported() {
        let (resolver, name) = (Resolver::default(), "node2.invalid:9002");
        let address = vec![SocketAddr::from(([127, 0, 0, 2], 9002))];
        resolver.record(name, Err(io::ErrorKind::TimedOut.into()), Duration::ZERO);
        assert!(resolver.addresses(name).await.is_err());
        assert_eq!(resolver.problem(name), None, "one lost packet is no problem");
        resolver.record(name, Ok(address.clone()), Duration::from_secs(5));
        assert!(resolver.problem(name).unwrap().contains("takes 5 s"));
        resolver.record(name, Err(io::ErrorKind::TimedOut.into()), Duration::ZERO);
        assert_eq!(resolver.addresses(name).await.unwrap(), address);
        resolver.record(name, Ok(address), Duration::ZERO);
        assert_eq!(resolver.problem(name), None);
    }
}
