//! The join handshake. One site issues a token, and the other connects with it. Each proves that it knows the token's
//! secret, the inviting site checks that it can connect back, and only then do both write a Peer resource.
use super::token::{Secret, Token, is_proven, prove};
use super::{Invitations, Joining};
use crate::setup::error::Error;
use crate::setup::message::{Answer, Introduction, Question, is_endpoint, is_site};
use crate::setup::requests::{Invited, Joined};
use crate::setup::site_replication::SiteRequest;
use crate::setup::{bytes, check_host, host_of, read};
use isthmus_peer::visit::{self, Channel, Visitor, settings_to_join};
use isthmus_support::certificate;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::path::PathBuf;
use storage_core::clock::SKEW_MAX_MILLIS;

/// How long a token may be used.
const VALID_MILLIS: u64 = 3_600_000;

/// The labels of the four proofs in a handshake. Each is different, so that one proof cannot be replayed as another.
const CALLER: &str = "caller";
const HOST: &str = "host";
const RING: &str = "ring";
const HERE: &str = "here";

/// A stored invitation.
#[derive(Serialize, Deserialize)]
struct Invitation {
    secret: Secret,
    until_millis: u64,
    /// The hash of the CA of the site that used the invitation. Only that site may retry, in case it missed the
    /// response.
    used_by: Option<Vec<u8>>,
    /// The consent of `isthmus peer invite --all`, until the site has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replication: Option<SiteRequest>,
}

impl Joining<'_> {
    pub(in crate::setup) fn invitation(self, site: &str) -> PathBuf {
        self.local.invitations.directory.join(format!("{site}.json"))
    }

    fn keep(self, site: &str, invitation: &Invitation) -> Result<(), Error> {
        let text = serde_json::to_string(invitation).expect("plain fields");
        certificate::write(&self.invitation(site), &text, 0o600).map_err(|e| Error::Unavailable(format!("{e:#}")))
    }

    /// Attaches a request to the pending invitation of a site, to be run when that site joins.
    pub(in crate::setup) fn replicate_on_join(self, site: &str, request: SiteRequest) -> Result<(), Error> {
        let kept =
            std::fs::read(self.invitation(site)).ok().and_then(|kept| serde_json::from_slice::<Invitation>(&kept).ok());
        let pending = kept.filter(|invitation| invitation.used_by.is_none());
        let pending = pending.ok_or_else(|| Error::NotFound(format!("pending invitation for {site} not found")))?;
        self.keep(site, &Invitation { replication: Some(request), ..pending })
    }

    /// Issues a join token for one site, which invalidates any earlier token for it. `address` overrides the advertised
    /// endpoint.
    pub(in crate::setup) async fn invite(self, site: &str, address: Option<&str>) -> Result<Invited, Error> {
        self.local.documents.check().await.map_err(Error::Resources)?;
        let me = self.local.own_introduction().await?;
        if !is_site(site) {
            return Err(Error::Invalid(format!(
                "invalid site ID `{site}`: use the ID that `isthmus status` shows at the other site"
            )));
        }
        if site == me.site {
            return Err(Error::Invalid(format!("{site} is this site itself; specify the ID of the other site")));
        }
        if self.local.rules.borrow().peers.values().any(|peer| peer.site_id == site) {
            return Err(Error::Conflict(format!(
                "{site} is already a peer; to join again, first run: isthmus peer remove {site}"
            )));
        }
        let endpoint = chosen_endpoint(address, &me.endpoint)?;
        let secret = *storage_drive::entropy::id().as_bytes();
        let until_millis = self.local.clock.now_millis() + VALID_MILLIS;
        self.keep(site, &Invitation { secret, until_millis, used_by: None, replication: None })?;
        let token = Token { from: me.site, endpoint: endpoint.clone(), to: site.into(), until_millis, secret };
        Ok(Invited { site: site.into(), token: token.text(), until_millis, endpoint })
    }

    /// Joins the site that issued the token. `address` overrides the advertised endpoint.
    pub(in crate::setup) async fn join(self, text: &str, address: Option<&str>) -> Result<Joined, Error> {
        let token = Token::read(text).map_err(|why| Error::Invalid(why.into()))?;
        let own = self.local.own()?.site_id;
        // The issuing site checks the expiry, because the local clock may be wrong.
        let Token { from, endpoint, to, secret, .. } = token;
        if from == own {
            return Err(Error::Conflict(format!(
                "both sites are called {own}, and a site cannot be renamed; create one of them again: isthmus serve DIR --name NAME"
            )));
        }
        if to != own {
            return Err(Error::Invalid(format!(
                "the token is for site {to}, but this is {own}; at {from}, run: isthmus peer invite {own}"
            )));
        }
        let again = format!("for a new token, run at {from}: isthmus peer invite {own}");
        if self.local.rules.borrow().peers.values().any(|peer| peer.site_id == from) {
            return Err(Error::Conflict(format!(
                "{from} is already a peer; to join again, first run: isthmus peer remove {from}"
            )));
        }
        self.local.documents.check().await.map_err(Error::Resources)?;
        let mut me = self.local.own_introduction().await?;
        me.endpoint = chosen_endpoint(address, &me.endpoint)?;
        let _turn = self.local.turn.lock().await;
        let expected = Expected::new(&self.local.invitations, secret);
        let question = |channel: &Channel| {
            bytes(&Question::Join {
                proof: prove(&secret, CALLER, channel),
                me,
                clock_millis: self.local.clock.now_millis(),
            })
        };
        let called = visit::ask(&endpoint, &host_of(&endpoint), settings_to_join(None), question).await;
        drop(expected);
        let (answer, host) = called.map_err(|e| {
            Error::Unreachable(format!("{from} cannot be reached at {endpoint}: {e}. Open that port, or create a token with an address that this machine can reach: isthmus peer invite {own} --address HOST:PORT"))
        })?;
        let Answer::Welcome { proof, me: other, you_at, files } = read(&answer, &from)? else {
            return Err(Error::Unsupported(format!("{from} sent an unexpected response; {again}")));
        };
        if !is_proven(&secret, HOST, &host.channel, &proof) || other.site != from {
            return Err(Error::Denied(format!(
                "the server at {endpoint} did not issue this token; check that it is site {from}"
            )));
        }
        other.check().map_err(Error::Invalid)?;
        check_host(&host, &other, self.local.clock.now_millis())?;
        self.local.site_replication().prepare_return(&from).await?;
        // The address in the token is known to work from here.
        let written =
            self.local.documents.add_peer(&Introduction { endpoint, ..other }).await.map_err(Error::Resources)?;
        self.local.wait_until_active(|snapshot| snapshot.peers.contains_key(&from)).await?;
        Ok(Joined { peer: from, files: written, there: files, reached_at: you_at })
    }

    /// Handles a join request from an invited site.
    pub(in crate::setup) async fn welcome(
        self,
        visitor: &Visitor,
        proven: &[u8],
        other: Introduction,
        clock_millis: u64,
    ) -> Result<Answer, Error> {
        other.check().map_err(Error::Invalid)?;
        let me = self.local.own_introduction().await?;
        let own = me.site.clone();
        let site = other.site.clone();
        let again = format!("for a new token, run at {own}: isthmus peer invite {site}");
        let kept = tokio::fs::read(self.invitation(&site)).await.ok();
        let kept = kept.and_then(|kept| serde_json::from_slice::<Invitation>(&kept).ok());
        let mut invitation =
            kept.ok_or_else(|| Error::NotFound(format!("pending invitation for {site} not found; {again}")))?;
        if !is_proven(&invitation.secret, CALLER, &visitor.channel, proven) {
            return Err(Error::Denied(format!("the token was replaced by a newer one for {site}; {again}")));
        }
        let now = self.local.clock.now_millis();
        if now > invitation.until_millis {
            let until = isthmus_support::words::utc(invitation.until_millis);
            return Err(Error::Denied(format!("the token expired at {until}; {again}")));
        }
        let ca = Sha256::digest(other.ca.as_bytes()).to_vec();
        if invitation.used_by.as_ref().is_some_and(|used| *used != ca) {
            return Err(Error::Denied(format!("the token has already been used; {again}")));
        }
        compare_clocks((&own, now), (&site, clock_millis))?;
        self.local.documents.check().await.map_err(Error::Resources)?;
        let endpoint = self.call_back(visitor, &other, &invitation.secret).await?;
        let is_known = self.local.rules.borrow().peers.contains_key(&site);
        let mut files = match is_known {
            // The joining site missed the previous response and is retrying.
            true if invitation.used_by.is_some() => Vec::new(),
            true => {
                return Err(Error::Conflict(format!(
                    "{site} is already a peer of {own}; first run at {own}: isthmus peer remove {site}"
                )));
            }
            false => {
                invitation.used_by = Some(ca);
                self.keep(&site, &invitation)?;
                let reachable = Introduction { endpoint: endpoint.clone(), ..other };
                self.local.documents.add_peer(&reachable).await.map_err(Error::Resources)?
            }
        };
        self.local.wait_until_active(|snapshot| snapshot.peers.contains_key(&site)).await?;
        if let Some(request) = invitation.replication.take() {
            files.extend(self.local.site_replication().replicate_site(&request).await?.files);
            self.keep(&site, &invitation)?;
        }
        tracing::info!(site, endpoint, "Another site joined as a peer.");
        let proof = prove(&invitation.secret, HOST, &visitor.channel);
        Ok(Answer::Welcome { proof, me, you_at: endpoint, files })
    }

    /// Checks that the joining site is reachable, first at its advertised endpoint and then at the address it connected
    /// from. Returns the address that works.
    async fn call_back(self, visitor: &Visitor, other: &Introduction, secret: &Secret) -> Result<String, Error> {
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
            let ring = |channel: &Channel| bytes(&Question::Ring { proof: prove(secret, RING, channel) });
            let calling = visit::ask(&address, &other.server_name, settings_to_join(Some(roots)), ring);
            let called = tokio::time::timeout(visit::CALL_MAX, calling).await;
            let called = called.unwrap_or_else(|_| Err(visit::NoAnswer("timed out; check the firewall".into())));
            let answer = called.map_err(|e| Error::Unreachable(e.to_string())).and_then(|(answer, host)| {
                check_host(&host, other, self.local.clock.now_millis())?;
                match read(&answer, &other.site)? {
                    Answer::Here { proof } if is_proven(secret, HERE, &host.channel, &proof) => Ok(()),
                    _ => Err(Error::Denied("a different site answered at that address".into())),
                }
            });
            match answer {
                Ok(()) => return Ok(address),
                Err(why) => tried.push(format!("{address} ({why})")),
            }
        }
        let own = self.local.own()?.site_id;
        let site = &other.site;
        Err(Error::Unreachable(format!(
            "{own} cannot reach {site} at {}. Open that port, or add an address that {own} can reach to `isthmus peer join`: --address HOST:PORT. A site that joins with a token file uses advertisedEndpoint in its Site resource",
            tried.join(" or at ")
        )))
    }

    /// Handles the connection that the inviting site opens back to this site during a join, to check that this site is reachable.
    pub(in crate::setup) fn here(self, channel: &Channel, proven: &[u8]) -> Result<Answer, Error> {
        let secret = *self.local.invitations.expected.lock().expect("no panic while held");
        match secret {
            Some(secret) if is_proven(&secret, RING, channel, proven) => {
                Ok(Answer::Here { proof: prove(&secret, HERE, channel) })
            }
            _ => Err(Error::Denied("this site has no join in progress with that token".into())),
        }
    }
}

/// Returns the `host:port` that `--address` names, or else the advertised one, whose port is also the default.
fn chosen_endpoint(typed: Option<&str>, advertised: &str) -> Result<String, Error> {
    let Some(typed) = typed else { return Ok(advertised.into()) };
    let bare = typed.split("://").last().unwrap_or_default().trim_end_matches('/');
    let port = advertised.rsplit_once(':').map_or("8443", |(_, port)| port);
    let full = if is_endpoint(bare) { bare.into() } else { format!("{bare}:{port}") };
    if is_endpoint(&full) {
        Ok(full)
    } else {
        Err(Error::Invalid(format!("invalid address `{typed}`: expected host:port")))
    }
}

/// Checks that the clocks of two sites, in Unix milliseconds, agree.
fn compare_clocks(own: (&str, u64), other: (&str, u64)) -> Result<(), Error> {
    // With more than the tolerated skew, versions from the site that is ahead would be delayed at the other.
    let apart = own.1.abs_diff(other.1);
    if apart <= SKEW_MAX_MILLIS {
        return Ok(());
    }
    let apart = isthmus_support::words::seconds(apart as f64 / 1000.0);
    let own = own.0;
    let other = other.0;
    Err(Error::Conflict(format!(
        "the clocks of {own} and {other} are {apart} apart; correct the wrong one (chronyc makestep), then join again"
    )))
}

/// A guard that accepts callbacks with this secret until it is dropped.
struct Expected<'a>(&'a Invitations);

impl<'a> Expected<'a> {
    fn new(invitations: &'a Invitations, secret: Secret) -> Self {
        *invitations.expected.lock().expect("no panic while held") = Some(secret);
        Expected(invitations)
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
        let said = compare_clocks(("fra", now), ("ams", now - 600_000)).unwrap_err().to_string();
        assert!(said.contains("fra and ams are 10m00s apart") && said.contains("chronyc makestep"), "{said}");
    }
}
