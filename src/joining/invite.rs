//! Becoming peers: one site invites, the other one joins by the token. Each proves the secret to the other, the inviting
//! site calls back, and only then both write a Peer document.
use super::message::{Answer, Introduction, Question, is_endpoint, is_site};
use super::requests::{Invited, Joined};
use super::token::{Secret, Token, is_proven};
use super::{Joining, bytes, check_host, host_of, proof, read};
use crate::certificate;
use crate::peer::visit::{self, Channel, Visitor, settings_to_join};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::path::PathBuf;

/// How long a token may be used.
const VALID_MILLIS: u64 = 3_600_000;
/// Clocks further apart are no good for replication: versions of the one ahead would wait at the other.
const CLOCKS_APART_MAX_MILLIS: u64 = 60_000;

/// What is proven: the role of whoever proves it.
const CALLER: &str = "caller";
const HOST: &str = "host";
const RING: &str = "ring";
const HERE: &str = "here";

/// An invitation that stands.
#[derive(Serialize, Deserialize)]
struct Invitation {
    secret: Secret,
    until_millis: u64,
    /// Hash of the CA of the site that joined by it; only that site may repeat it, if it did not hear the answer.
    used_by: Option<Vec<u8>>,
}

impl Joining {
    fn invitation(&self, site: &str) -> PathBuf {
        self.invitations.join(format!("{site}.json"))
    }

    fn keep(&self, site: &str, invitation: &Invitation) -> Result<(), String> {
        let text = serde_json::to_string(invitation).expect("plain fields");
        certificate::write(&self.invitation(site), &text, 0o600).map_err(|e| format!("{e:#}"))
    }

    /// Makes a token for one site; an earlier one for it ends. `address`: what that site dials, if not the advertised
    /// endpoint.
    pub(super) async fn invite(&self, site: &str, address: Option<&str>) -> Result<Invited, String> {
        self.documents.check().await?;
        let me = self.me().await?;
        if !is_site(site) {
            return Err(format!("`{site}` is no name of a site; it is the one that `isthmus status` says there"));
        }
        if site == me.site {
            return Err(format!("this site is {site} itself; give the name of the other one"));
        }
        if self.rules.borrow().rules.peers.values().any(|peer| peer.site_id == site) {
            return Err(format!("{site} is a peer already; to begin again, type first: isthmus leave {site}"));
        }
        let endpoint = address.map_or(Ok(me.endpoint.clone()), |typed| {
            let bare = typed.split("://").last().unwrap_or_default().trim_end_matches('/');
            let port = me.endpoint.rsplit_once(':').map_or("8443", |(_, port)| port);
            let full = if is_endpoint(bare) { bare.into() } else { format!("{bare}:{port}") };
            if is_endpoint(&full) { Ok(full) } else { Err(format!("`{typed}` is no address; write host:port")) }
        })?;
        let secret = *storage_engine::entropy::id().as_bytes();
        let until_millis = self.clock.now_millis() + VALID_MILLIS;
        self.keep(site, &Invitation { secret, until_millis, used_by: None })?;
        let token = Token { from: me.site, endpoint: endpoint.clone(), to: site.into(), until_millis, secret };
        Ok(Invited { site: site.into(), token: token.text(), until_millis, endpoint })
    }

    /// Joins the site that made the token.
    pub(super) async fn join(&self, text: &str) -> Result<Joined, String> {
        let token = Token::read(text)?;
        let own = self.own()?.site_id;
        // Whether it is late, the site that made it says: the clock here may be the wrong one.
        let Token { from, endpoint, to, secret, .. } = token;
        if from == own {
            return Err(format!(
                "both sites are called {own}; a site keeps its name, so make one anew: isthmus site DIR --name NAME"
            ));
        }
        if to != own {
            return Err(format!("the token is for site {to}, and this is {own}; at {from} type: isthmus invite {own}"));
        }
        let again = format!("at {from} type again: isthmus invite {own}");
        if self.rules.borrow().rules.peers.values().any(|peer| peer.site_id == from) {
            return Err(format!("{from} is a peer already; to begin again, type first: isthmus leave {from}"));
        }
        self.documents.check().await?;
        let me = self.me().await?;
        let _turn = self.turn.lock().await;
        let expected = Expected::new(self, secret);
        let question = |channel: &Channel| {
            bytes(&Question::Join { proof: proof(&secret, CALLER, channel), me, clock_millis: self.clock.now_millis() })
        };
        let called = visit::ask(&endpoint, &host_of(&endpoint), settings_to_join(None), question).await;
        drop(expected);
        let (answer, host) = called.map_err(|e| {
            format!("{from} cannot be reached at {endpoint}: {e}. Open that port there, or name an address that this machine reaches: isthmus invite {own} --address HOST:PORT")
        })?;
        let Answer::Welcome { proof, me: other, you_at, files } = read(&answer, &from)? else {
            return Err(format!("{from} answers something else; {again}"));
        };
        if !is_proven(&secret, HOST, &host.channel, &proof) || other.site != from {
            return Err(format!("who answers at {endpoint} does not know the token; is that {from}?"));
        }
        other.check()?;
        check_host(&host, &other, self.clock.now_millis())?;
        // The address in the token is known to work from here.
        let written = self.documents.add_peer(&Introduction { endpoint, ..other }).await?;
        self.in_force(|snapshot| snapshot.rules.peers.contains_key(&from)).await?;
        Ok(Joined { peer: from, files: written, there: files, reached_at: you_at })
    }

    /// Answers a site that joins.
    pub(super) async fn welcome(
        &self,
        visitor: &Visitor,
        proven: &[u8],
        other: Introduction,
        clock_millis: u64,
    ) -> Result<Answer, String> {
        other.check()?;
        let me = self.me().await?;
        let (own, site) = (me.site.clone(), other.site.clone());
        let again = format!("at {own} type: isthmus invite {site}");
        let kept = tokio::fs::read(self.invitation(&site)).await.ok();
        let kept = kept.and_then(|kept| serde_json::from_slice::<Invitation>(&kept).ok());
        let mut invitation = kept.ok_or_else(|| format!("no invitation for {site} stands any more; {again}"))?;
        if !is_proven(&invitation.secret, CALLER, &visitor.channel, proven) {
            return Err(format!("the token is not the last one that was made for {site}; {again}"));
        }
        let now = self.clock.now_millis();
        if now > invitation.until_millis {
            return Err(format!("the token was good until {}; {again}", crate::words::utc(invitation.until_millis)));
        }
        let ca = Sha256::digest(other.ca.as_bytes()).to_vec();
        if invitation.used_by.as_ref().is_some_and(|used| *used != ca) {
            return Err(format!("the token was used already; {again}"));
        }
        compare_clocks((&own, now), (&site, clock_millis))?;
        self.documents.check().await?;
        let endpoint = self.call_back(visitor, &other, &invitation.secret).await?;
        let is_known = self.rules.borrow().rules.peers.contains_key(&site);
        let files = match is_known {
            // It did not hear the answer the last time.
            true if invitation.used_by.is_some() => Vec::new(),
            true => return Err(format!("{own} has a peer {site} already; there type first: isthmus leave {site}")),
            false => {
                invitation.used_by = Some(ca);
                self.keep(&site, &invitation)?;
                self.documents.add_peer(&Introduction { endpoint: endpoint.clone(), ..other }).await?
            }
        };
        self.in_force(|snapshot| snapshot.rules.peers.contains_key(&site)).await?;
        tracing::info!(site, endpoint, "A site joined.");
        let proof = proof(&invitation.secret, HOST, &visitor.channel);
        Ok(Answer::Welcome { proof, me, you_at: endpoint, files })
    }

    /// Calls the site that joins, as the lines to it will: at its advertised endpoint, or else where it calls from. Returns
    /// the address that works.
    async fn call_back(&self, visitor: &Visitor, other: &Introduction, secret: &Secret) -> Result<String, String> {
        let port = other.endpoint.rsplit_once(':').map_or("8443", |(_, port)| port);
        let host = match visitor.from.ip() {
            std::net::IpAddr::V6(ip) if ip.to_ipv4_mapped().is_none() => format!("[{ip}]"),
            ip => ip.to_canonical().to_string(),
        };
        let mut addresses = vec![other.endpoint.clone(), format!("{host}:{port}")];
        addresses.dedup();
        let mut tried = Vec::new();
        for address in addresses {
            let mut roots = rustls::RootCertStore::empty();
            roots.add_parsable_certificates(other.authorities());
            let ring = |channel: &Channel| bytes(&Question::Ring { proof: proof(secret, RING, channel) });
            let calling = visit::ask(&address, &other.server_name, settings_to_join(Some(roots)), ring);
            let called = tokio::time::timeout(visit::CALL_MAX, calling).await;
            let called = called.unwrap_or_else(|_| Err(visit::NoAnswer("no answer; does a firewall drop it?".into())));
            let answer = called.map_err(|e| e.to_string()).and_then(|(answer, host)| {
                check_host(&host, other, self.clock.now_millis())?;
                match read(&answer, &other.site)? {
                    Answer::Here { proof } if is_proven(secret, HERE, &host.channel, &proof) => Ok(()),
                    _ => Err("another site answers there".into()),
                }
            });
            match answer {
                Ok(()) => return Ok(address),
                Err(why) => tried.push(format!("{address} ({why})")),
            }
        }
        let (own, site) = (self.own()?.site_id, &other.site);
        Err(format!(
            "{own} cannot reach {site} at {}. Open that port, or write an address that {own} reaches as advertisedEndpoint into the Site document of {site} (rules/site.yaml; in a cluster isthmus install --address), and join again",
            tried.join(", nor at ")
        ))
    }

    /// Answers the site that this one is joining.
    pub(super) fn here(&self, channel: &Channel, proven: &[u8]) -> Result<Answer, String> {
        let secret = *self.expected.lock().expect("no panic while held");
        match secret {
            Some(secret) if is_proven(&secret, RING, channel, proven) => {
                Ok(Answer::Here { proof: proof(&secret, HERE, channel) })
            }
            _ => Err("this site is not joining".into()),
        }
    }
}

/// Checks that the clocks of two sites, in Unix milliseconds, agree.
fn compare_clocks(own: (&str, u64), other: (&str, u64)) -> Result<(), String> {
    let apart = own.1.abs_diff(other.1);
    if apart <= CLOCKS_APART_MAX_MILLIS {
        return Ok(());
    }
    let apart = crate::words::seconds(apart as f64 / 1000.0);
    let (own, other) = (own.0, other.0);
    Err(format!(
        "the clocks of {own} and {other} are {apart} apart; set the wrong one (chronyc makestep), then join again"
    ))
}

/// While it lives, the site with this secret may call back.
struct Expected<'a>(&'a Joining);

impl<'a> Expected<'a> {
    fn new(joining: &'a Joining, secret: Secret) -> Self {
        *joining.expected.lock().expect("no panic while held") = Some(secret);
        Expected(joining)
    }
}

impl Drop for Expected<'_> {
    fn drop(&mut self) {
        *self.0.expected.lock().expect("no panic while held") = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_may_differ_by_a_minute_and_whichever_is_ahead_is_not_guessed() {
        let now = 1_800_000_000_000;
        for (other, is_fine) in
            [(now, true), (now + 60_000, true), (now - 60_000, true), (now + 60_001, false), (0, false)]
        {
            assert_eq!(compare_clocks(("fra", now), ("ams", other)).is_ok(), is_fine, "{other}");
        }
        let said = compare_clocks(("fra", now), ("ams", now - 600_000)).unwrap_err();
        assert!(said.contains("fra and ams are 10m00s apart") && said.contains("chronyc makestep"), "{said}");
    }
}
