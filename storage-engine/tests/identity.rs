//! Tests of certificate revocation lists: a revoked certificate is refused in both directions, and a configured list
//! must exist.
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, IsCa, KeyIdMethod, KeyPair,
    KeyUsagePurpose, RevokedCertParams, SanType, SerialNumber, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::assert_matches;
use storage_core::identity::{CaBundle, Error, Identity, IdentityFiles};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// 2026-11-22, Unix milliseconds.
const NOW: u64 = 1_795_305_600_000;

struct Authority {
    folder: tempfile::TempDir,
    ca: CertifiedIssuer<'static, KeyPair>,
}

impl Authority {
    fn new() -> Authority {
        Authority::until(2030)
    }

    /// An authority whose certificate is valid until the beginning of the year `until`.
    fn until(until: i32) -> Authority {
        let folder = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        (params.not_before, params.not_after) = (date_time_ymd(2025, 1, 1), date_time_ymd(until, 1, 1));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        std::fs::write(folder.path().join("ca.crt"), ca.pem()).unwrap();
        Authority { folder, ca }
    }

    /// The files of an identity with this serial number, which trusts the CA in `bundle`.
    fn issue(&self, serial: u64, bundle: CaBundle) -> IdentityFiles {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.subject_alt_names.push(SanType::URI("spiffe://t/site/a/replicator".try_into().unwrap()));
        params.serial_number = Some(SerialNumber::from(serial));
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.ca).unwrap();
        let path = |end: &str| self.folder.path().join(format!("{serial}.{end}"));
        std::fs::write(path("crt"), certificate.pem()).unwrap();
        std::fs::write(path("key"), key.serialize_pem()).unwrap();
        IdentityFiles { certificate: path("crt"), key: path("key"), authorities: vec![bundle] }
    }

    /// Writes the revocation list, with its next update in the year `until`.
    fn revoke(&self, serials: &[u64], until: i32) {
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: SerialNumber::from(*serial),
            revocation_time: date_time_ymd(2025, 1, 1),
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: date_time_ymd(2025, 1, 1),
            next_update: date_time_ymd(until, 1, 1),
            crl_number: SerialNumber::from(1),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        std::fs::write(self.folder.path().join("ca.crl"), list.signed_by(&self.ca).unwrap().pem().unwrap()).unwrap();
    }

    fn plain(&self) -> CaBundle {
        self.folder.path().join("ca.crt").into()
    }

    fn with_list(&self) -> CaBundle {
        CaBundle { revocations: Some(self.folder.path().join("ca.crl")), ..self.plain() }
    }
}

fn chain(files: &IdentityFiles) -> Vec<CertificateDer<'static>> {
    vec![CertificateDer::from_pem_file(&files.certificate).unwrap()]
}

#[tokio::test]
async fn a_caller_is_let_in_only_while_a_list_says_that_it_is_not_revoked() {
    let authority = Authority::new();
    let listener = Identity::load(authority.issue(1, authority.plain())).await.unwrap();
    let (good, bad) = (chain(&authority.issue(2, authority.plain())), chain(&authority.issue(3, authority.plain())));
    let bundle = authority.with_list();
    let verify_under = |chain: &[CertificateDer<'static>]| {
        listener.configs().verify_under(&bundle, chain, NOW).map_err(|err| err.to_string())
    };
    assert!(!listener.trust(vec![bundle.clone()]).await.unwrap(), "there is no list yet");
    assert!(
        verify_under(&good).unwrap_err().contains("is not loaded"),
        "a list that is named and not there lets nobody in"
    );
    assert!(
        listener.configs().verify_under(&authority.plain(), &good, NOW).is_ok(),
        "where none is named none is asked"
    );

    authority.revoke(&[], 2100);
    assert!(listener.reload().await.unwrap());
    assert_eq!((verify_under(&good), verify_under(&bad)), (Ok(()), Ok(())));
    authority.revoke(&[3], 2100);
    assert!(listener.reload().await.unwrap());
    assert_eq!(verify_under(&good), Ok(()));
    assert!(verify_under(&bad).unwrap_err().contains("Revoked"), "{:?}", verify_under(&bad));
    std::fs::write(bundle.revocations.as_ref().unwrap(), "damaged").unwrap();
    assert!(!listener.reload().await.unwrap(), "what was read before holds");
    assert!(verify_under(&bad).is_err() && verify_under(&good).is_ok());
    authority.revoke(&[], 2026);
    assert!(listener.reload().await.unwrap());
    assert!(verify_under(&good).is_err(), "a list that is out of date lets nobody in");
}

#[tokio::test]
async fn a_client_refuses_a_listener_with_a_revoked_certificate() {
    let authority = Authority::new();
    let missing = Identity::load(authority.issue(1, authority.with_list())).await;
    assert_matches!(missing, Err(Error::Read { path, .. }) if path.ends_with("ca.crl"), "it is named");
    authority.revoke(&[3], 2100);
    let caller = Identity::load(authority.issue(1, authority.with_list())).await.unwrap();
    for (serial, is_believed) in [(2, true), (3, false)] {
        let listener = Identity::load(authority.issue(serial, authority.plain())).await.unwrap();
        let (near, far) = tokio::io::duplex(1 << 16);
        let accepting = TlsAcceptor::from(listener.configs().server).accept(far);
        let connector = TlsConnector::from(caller.configs().client);
        let dialled = connector.connect("localhost".try_into().unwrap(), near);
        let (_, dialled) = tokio::join!(accepting, dialled);
        assert_eq!(dialled.is_ok(), is_believed, "{serial}: {:?}", dialled.err());
    }
}

#[tokio::test]
async fn the_validity_shown_is_that_of_the_bundle_that_expires_first() {
    let millis = |year: i32| u64::try_from(date_time_ymd(year, 1, 1).unix_timestamp()).unwrap() * 1000;
    let (own, peers, next) = (Authority::until(2029), Authority::until(2027), Authority::until(2031));
    let identity = Identity::load(own.issue(1, own.plain())).await.unwrap();
    let ends = |identity: &Identity| identity.authorities_valid_millis().unwrap();
    assert_eq!(ends(&identity), (millis(2025), millis(2029)));
    identity.trust(vec![peers.plain()]).await.unwrap();
    assert_eq!(ends(&identity).1, millis(2027), "a peer's CA ends before");
    let both = peers.ca.pem() + &next.ca.pem();
    std::fs::write(peers.folder.path().join("ca.crt"), both).unwrap();
    identity.reload().await.unwrap();
    assert_eq!(ends(&identity).1, millis(2029), "its successor stands beside it");
}
