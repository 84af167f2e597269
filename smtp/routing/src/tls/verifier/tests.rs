//! Handshakes with valid and invalid certificates.

use std::time::{Duration, SystemTime};

use aws_lc_rs::digest;
use mailrook_dns::tlsa::TlsaMatchingType;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, PublicKeyData as _,
};
use rustls::{
    ServerConfig,
    pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject},
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

const DAY: Duration = Duration::from_secs(86_400);

/// CA, and a host certificate issued by it.
struct Host {
    ca: CertificateDer<'static>,
    end: CertificateDer<'static>,
    end_key: Vec<u8>,
    end_public_key: Vec<u8>,
}

fn host(name: &str, until: SystemTime) -> Host {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "Test CA");
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    params.not_before = (SystemTime::now() - 20 * DAY).into();
    params.not_after = until.into();
    let end = params.signed_by(&key, &issuer).unwrap();
    Host {
        ca: issuer.der().clone(),
        end: end.der().clone(),
        end_public_key: key.subject_public_key_info(),
        end_key: key.serialize_der(),
    }
}

fn good(name: &str) -> Host {
    host(name, SystemTime::now() + DAY)
}

fn need_dane(records: &[TlsaRecord]) -> TlsRequirement {
    TlsRequirement::Dane {
        records: records.to_vec(),
        names: ["mx.test", "example.test", "a.mail.test"]
            .map(|name| DnsName::parse(name).unwrap())
            .to_vec(),
    }
}

fn record(
    usage: TlsaUsage,
    selector: TlsaSelector,
    matching: TlsaMatchingType,
    of: &[u8],
) -> TlsaRecord {
    let data = match matching {
        TlsaMatchingType::Sha256 => digest::digest(&digest::SHA256, of).as_ref().to_vec(),
        TlsaMatchingType::Sha512 => digest::digest(&digest::SHA512, of).as_ref().to_vec(),
        _ => of.to_vec(),
    };
    TlsaRecord { usage, selector, matching_type: matching, data: data.into() }
}

/// Result of a handshake with a host that sends its certificate and, if `with_ca`, its CA's.
async fn shake(
    host: &Host,
    with_ca: bool,
    requirement: &TlsRequirement,
    roots: RootCertStore,
) -> Result<(), HostCertificateError> {
    let mut chain = vec![host.end.clone()];
    chain.extend(with_ca.then(|| host.ca.clone()));
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(host.end_key.clone()));
    let key = CertifiedKey::new(
        chain,
        rustls::crypto::aws_lc_rs::sign::any_supported_type(&key).unwrap(),
    );
    let server = ServerConfig::builder_with_provider(Arc::new(
        rustls::crypto::aws_lc_rs::default_provider(),
    ))
    .with_safe_default_protocol_versions()
    .unwrap()
    .with_no_client_auth()
    .with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    let (theirs, ours) = tokio::io::duplex(64 << 10);
    let acceptor = TlsAcceptor::from(Arc::new(server));
    let config =
        client_config(requirement, &Arc::new(roots)).unwrap().expect("TLS is to be spoken");
    let connector = TlsConnector::from(config);
    let name = ServerName::try_from("mx.test").unwrap();
    let (_, connected) = tokio::join!(acceptor.accept(theirs), connector.connect(name, ours));
    let Err(error) = connected else { return Ok(()) };
    let error = error.into_inner().expect("rustls says why");
    let error = error.downcast::<Error>().expect("rustls says why");
    Err(certificate_error(&error).expect("the certificate is why"))
}

async fn shake_dane(
    host: &Host,
    with_ca: bool,
    record: TlsaRecord,
) -> Result<(), HostCertificateError> {
    shake(host, with_ca, &need_dane(&[record]), RootCertStore::empty()).await
}

#[test]
fn client_hello_is_small_and_offers_the_hybrid_group_after_x25519() {
    let config = build_config(CertificateTrust::AnyCertificate).unwrap();
    let name = ServerName::try_from("mx.test").unwrap();
    let mut hello = Vec::new();
    rustls::ClientConnection::new(config, name).unwrap().write_tls(&mut hello).unwrap();
    assert!(hello.len() < 600, "{} bytes", hello.len());
    let mut acceptor = rustls::server::Acceptor::default();
    acceptor.read_tls(&mut hello.as_slice()).unwrap();
    let Ok(Some(accepted)) = acceptor.accept() else { panic!("no ClientHello") };
    let groups = accepted.client_hello().named_groups().unwrap().to_vec();
    assert_eq!(groups[..2], [X25519.name(), X25519MLKEM768.name()]);
}

#[tokio::test]
async fn host_that_insists_on_the_hybrid_group_gets_it() {
    let host = good("mx.test");
    let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(host.end_key));
    let server = ServerConfig::builder_with_provider(mailrook_net::tls_provider(&[X25519MLKEM768]))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![host.end], key)
        .unwrap();
    let (theirs, ours) = tokio::io::duplex(64 << 10);
    let acceptor = TlsAcceptor::from(Arc::new(server));
    let connector = TlsConnector::from(build_config(CertificateTrust::AnyCertificate).unwrap());
    let name = ServerName::try_from("mx.test").unwrap();
    let (_accepted, connected) =
        tokio::join!(acceptor.accept(theirs), connector.connect(name, ours));
    let (_, connection) = connected.unwrap().into_inner();
    assert_eq!(connection.negotiated_key_exchange_group().unwrap().name(), X25519MLKEM768.name());
}

#[tokio::test]
async fn a_key_that_a_record_speaks_of_needs_no_name_and_no_date() {
    let host = host("other.test", SystemTime::now() - DAY);
    for (selector, of) in [
        (TlsaSelector::Certificate, host.end.as_ref()),
        (TlsaSelector::PublicKey, &host.end_public_key),
    ] {
        for matching in
            [TlsaMatchingType::Exact, TlsaMatchingType::Sha256, TlsaMatchingType::Sha512]
        {
            let matching_one = record(TlsaUsage::DaneEe, selector, matching, of);
            assert_eq!(shake_dane(&host, false, matching_one.clone()).await, Ok(()));
            let mut wrong = matching_one;
            wrong.data[5] ^= 1;
            assert_eq!(
                shake_dane(&host, false, wrong).await,
                Err(HostCertificateError::DaneMismatch)
            );
        }
    }
}

#[tokio::test]
async fn under_a_ca_that_a_record_speaks_of_names_and_dates_count() {
    let ta = |host: &Host| {
        record(TlsaUsage::DaneTa, TlsaSelector::Certificate, TlsaMatchingType::Sha256, &host.ca)
    };
    for name in ["mx.test", "example.test", "*.mail.test"] {
        let host = good(name);
        assert_eq!(shake_dane(&host, true, ta(&host)).await, Ok(()), "{name}");
        // A digest cannot identify a CA certificate that is not sent.
        assert_eq!(
            shake_dane(&host, false, ta(&host)).await,
            Err(HostCertificateError::DaneMismatch)
        );
    }
    let other = good("other.test");
    assert_eq!(shake_dane(&other, true, ta(&other)).await, Err(HostCertificateError::WrongName));
    let old = host("mx.test", SystemTime::now() - DAY);
    assert_eq!(shake_dane(&old, true, ta(&old)).await, Err(HostCertificateError::Expired));
    // The host sends a CA that did not issue its certificate.
    let (host, mut forged) = (good("mx.test"), good("mx.test"));
    forged.ca = host.ca.clone();
    assert_eq!(shake_dane(&forged, true, ta(&host)).await, Err(HostCertificateError::DaneMismatch));
}

#[tokio::test]
async fn a_ca_that_the_record_holds_need_not_be_shown() {
    let host = good("mx.test");
    let whole =
        record(TlsaUsage::DaneTa, TlsaSelector::Certificate, TlsaMatchingType::Exact, &host.ca);
    assert_eq!(shake_dane(&host, false, whole).await, Ok(()));
}

#[tokio::test]
async fn a_host_key_is_no_ca_and_a_ca_no_host_key() {
    let host = good("mx.test");
    let key_as_ca = record(
        TlsaUsage::DaneTa,
        TlsaSelector::PublicKey,
        TlsaMatchingType::Sha256,
        &host.end_public_key,
    );
    assert_eq!(shake_dane(&host, true, key_as_ca).await, Err(HostCertificateError::DaneMismatch));
    let ca_as_key =
        record(TlsaUsage::DaneEe, TlsaSelector::Certificate, TlsaMatchingType::Sha256, &host.ca);
    assert_eq!(shake_dane(&host, true, ca_as_key).await, Err(HostCertificateError::DaneMismatch));
}

#[tokio::test]
async fn by_the_systems_cas_names_and_dates_count() {
    let requirement = TlsRequirement::Pkix { names: vec![DnsName::parse("mx.test").unwrap()] };
    let trusting = |host: &Host| {
        let mut roots = RootCertStore::empty();
        roots.add(host.ca.clone()).unwrap();
        roots
    };
    let fine = good("mx.test");
    assert_eq!(shake(&fine, false, &requirement, trusting(&fine)).await, Ok(()));
    let nobody = shake(&fine, true, &requirement, RootCertStore::empty()).await;
    assert_eq!(nobody, Err(HostCertificateError::NotTrusted));
    let other = good("example.test");
    let outcome = shake(&other, true, &requirement, trusting(&other)).await;
    assert_eq!(outcome, Err(HostCertificateError::WrongName));
    let old = host("mx.test", SystemTime::now() - DAY);
    assert_eq!(
        shake(&old, true, &requirement, trusting(&old)).await,
        Err(HostCertificateError::Expired)
    );
}

#[tokio::test]
async fn whoever_it_is_is_good_enough_where_nothing_is_known() {
    let host = host("other.test", SystemTime::now() - DAY);
    for requirement in [TlsRequirement::Opportunistic, TlsRequirement::Encrypted] {
        assert_eq!(shake(&host, false, &requirement, RootCertStore::empty()).await, Ok(()));
    }
    let none = client_config(&TlsRequirement::Never, &Arc::new(RootCertStore::empty()));
    assert!(none.unwrap().is_none());
}

#[tokio::test]
async fn version_1_certificate_suffices_unless_a_ca_is_required() {
    let pem = include_bytes!("../../../../../base/net/testdata/version1.pem");
    let key = KeyPair::try_from(&PrivateKeyDer::from_pem_slice(pem).unwrap()).unwrap();
    let mut host = Host {
        end: CertificateDer::from_pem_slice(pem).unwrap(),
        end_key: key.serialize_der(),
        end_public_key: key.subject_public_key_info(),
        ..good("mx.test")
    };
    let tlsa = record(
        TlsaUsage::DaneEe,
        TlsaSelector::PublicKey,
        TlsaMatchingType::Sha256,
        &host.end_public_key,
    );
    let names = vec![DnsName::parse("old.test").unwrap()];
    for (requirement, expected) in [
        (TlsRequirement::Opportunistic, Ok(())),
        (TlsRequirement::Encrypted, Ok(())),
        (need_dane(std::slice::from_ref(&tlsa)), Ok(())),
        (TlsRequirement::Pkix { names }, Err(HostCertificateError::NotTrusted)),
    ] {
        assert_eq!(shake(&host, false, &requirement, RootCertStore::empty()).await, expected);
    }
    host.end_key = KeyPair::generate().unwrap().serialize_der();
    assert!(shake_dane(&host, false, tlsa).await.is_err());
}
