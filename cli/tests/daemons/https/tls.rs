//! A root certificate, and clients that speak TLS.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, RootCertStore, SignatureScheme,
    StreamOwned,
};
use x509_parser::extensions::GeneralName;

pub(super) struct Root(pub(super) CertifiedIssuer<'static, KeyPair>);

/// What a client got.
pub(super) struct Page {
    pub(super) certificate: Vec<u8>,
    /// Head and body, in lower case.
    pub(super) text: String,
}

impl Root {
    pub(super) fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "root");
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// A certificate and its key, in PEM.
    pub(super) fn issue(&self, name: &str) -> String {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new([name.to_owned()]).unwrap();
        params.signed_by(&key, &self.0).unwrap().pem() + &key.serialize_pem()
    }

    /// Requests a page as a client that trusts only this root.
    pub(super) fn get(&self, address: SocketAddr, name: &str) -> Result<Page> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone())?;
        let config = ClientConfig::builder().with_root_certificates(roots);
        let (mut stream, certificate) = connect(config.with_no_client_auth(), address, name)?;
        let request = format!("GET / HTTP/1.1\r\nHost: {name}\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes())?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        ensure!(text.starts_with("HTTP/1.1 200"), "{text}");
        text.make_ascii_lowercase();
        Ok(Page { certificate, text })
    }
}

/// Returns the digest with which a server answers a challenge, after all checks of RFC 8737, section 3.
pub(super) fn proof(address: SocketAddr, name: &str) -> Result<Vec<u8>> {
    const PROTOCOL: &[u8] = b"acme-tls/1";
    let config = ClientConfig::builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate));
    let mut config = config.with_no_client_auth();
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    let (stream, der) = connect(config, address, name)?;
    ensure!(stream.conn.alpn_protocol() == Some(PROTOCOL));
    let (_, certificate) = x509_parser::parse_x509_certificate(&der)?;
    let names = certificate
        .subject_alternative_name()?
        .context("no names")?;
    ensure!(names.value.general_names == [GeneralName::DNSName(name)]);
    let mut extensions = certificate.iter_extensions();
    let extension = extensions.find(|one| one.oid.to_id_string() == "1.3.6.1.5.5.7.1.31");
    let extension = extension.context("no acmeIdentifier")?;
    ensure!(extension.critical);
    Ok(extension
        .value
        .strip_prefix(&[4, 32])
        .context("no octet string")?
        .to_vec())
}

fn connect(
    config: ClientConfig,
    address: SocketAddr,
    name: &str,
) -> Result<(StreamOwned<ClientConnection, TcpStream>, Vec<u8>)> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(Duration::from_secs(10)))?;
    let mut connection = ClientConnection::new(Arc::new(config), name.to_owned().try_into()?)?;
    connection.complete_io(&mut socket)?;
    let certificate = connection.peer_certificates().context("no handshake")?[0].to_vec();
    Ok((StreamOwned::new(connection, socket), certificate))
}

/// The certificate of a challenge is self-signed, and has a critical extension that rustls does not know.
#[derive(Debug)]
struct AnyCertificate;

type Signed = Result<HandshakeSignatureValid, rustls::Error>;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Signed {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
