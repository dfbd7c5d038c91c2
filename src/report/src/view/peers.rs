//! The rows for this site's connections to its peers, and for the certificates that they depend on.
use super::or_empty;
use crate::sites::{Health, SitesReport};
use crate::state::{Badge, State, Tone};
use crate::{PeerReport, SiteReport};
use isthmus_support::words::utc;
use serde::Serialize;

const HOUR_MILLIS: u64 = 3_600_000;

/// The connection to one peer.
#[derive(Serialize)]
pub struct PeerRow<'a> {
    pub report: &'a PeerReport,
    pub state: Badge<'static>,
    pub round_trip: String,
    /// The difference of the peer's clock to this site's.
    pub clock_offset: String,
    pub certificate_until: String,
    /// When the peer was last connected. It is empty if that has not happened since this process started.
    pub last_seen: String,
    pub error: String,
}

impl<'a> PeerRow<'a> {
    /// Builds a peer's row. With the view of all `sites`, the state is the peer's own verdict. Otherwise it only says whether the
    /// peer is reachable.
    pub fn of(peer: &'a PeerReport, sites: Option<&SitesReport>) -> Self {
        PeerRow {
            report: peer,
            state: state(peer, sites).badge(),
            round_trip: or_empty(peer.rtt_ms.map(|millis| format!("{millis:.1}ms"))),
            clock_offset: or_empty(peer.clock_offset_ms.map(|millis| format!("{millis:+}ms"))),
            certificate_until: or_empty(peer.certificate_until.map(utc)),
            last_seen: or_empty(peer.last_seen.map(utc)),
            error: or_empty(peer.last_error.clone()),
        }
    }
}

fn state(peer: &PeerReport, sites: Option<&SitesReport>) -> State {
    let health = sites.and_then(|sites| sites.peer(&peer.peer)).map(|site| site.health);

    // A site that hangs keeps its connection for some seconds, but no longer reports on what it sends.
    let is_sender = sites.is_some_and(|sites| sites.incoming(&peer.peer).is_some());
    let may_hang = peer.is_up && is_sender && health == Some(Health::Unknown);
    if may_hang { State::Unknown } else { State::of_peer(peer, health) }
}

/// One certificate of this site or of a peer.
pub struct CertificateRow {
    pub whose: String,
    /// When the certificate expires, in Unix milliseconds.
    pub expires_at: u64,
    pub time_left: String,
    /// Whether the certificate should have been renewed by now.
    pub tone: Tone,
}

impl CertificateRow {
    /// Returns the certificates that a site knows, the first to expire first.
    pub fn all(report: &SiteReport, now_millis: u64) -> Vec<Self> {
        let row = |whose, expires_at: u64, tone| {
            let time_left = match expires_at.saturating_sub(now_millis) / HOUR_MILLIS {
                hours @ 0..48 => format!("{hours}h"),
                hours => format!("{}d", hours / 24),
            };
            CertificateRow { whose, expires_at, time_left, tone }
        };

        let listener = report.certificate.map(|validity| ("this site's peer listener".to_owned(), validity));
        let authorities = report.authorities.map(|validity| ("trusted CAs".to_owned(), validity));
        let others = report.other_certificates.iter().map(|other| (other.whose.clone(), other.holds));
        let mut rows = Vec::new();
        for (whose, validity) in listener.into_iter().chain(authorities).chain(others) {
            let tone = if validity.is_late(now_millis) { Tone::Bad } else { Tone::Good };
            rows.push(row(whose, validity.expires_at, tone));
        }

        // Only the end of a peer's certificate is known, so nobody can say here whether its renewal is late.
        for peer in &report.peers {
            rows.extend(peer.certificate_until.map(|until| row(format!("peer {}", peer.peer), until, Tone::Idle)));
        }
        rows.sort_by_key(|row| row.expires_at);
        rows
    }
}
