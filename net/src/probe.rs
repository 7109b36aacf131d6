//! One request without credentials or a body, which shows whether a listener responds.
//!
//! The server's certificate is not validated: a listener is probed by its IP address, and this
//! machine often does not trust the certificate's authority. So the request must hold no secret,
//! and the response proves no identity.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_macros::boxed;
use http::header::HOST;
use http::{HeaderName, Request, Response};
use http_body_util::Empty;
use hyper::client::conn::http1;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, SignatureScheme};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;

use crate::server::Proxies;
use crate::{HttpUrl, Wire, client};

/// Sends `OPTIONS /` over a new connection, with the header named by `marker` set to `1`. `proxies`
/// are the listener's settings, which decide whether a PROXY header is sent first. The caller must
/// apply a timeout.
///
/// # Errors
/// If no response arrives.
#[boxed]
pub async fn probe_listener(
    url: &HttpUrl,
    proxies: &Proxies,
    marker: HeaderName,
) -> io::Result<Response<()>> {
    let mut socket = TcpStream::connect((url.host(), url.port())).await?;
    if proxies.sends_proxy_header(socket.local_addr()?) {
        socket.write_all(b"PROXY UNKNOWN\r\n").await?;
    }
    let wire = match url.is_tls() {
        true => {
            Wire::verified_by(Arc::new(AnyCertificate), url.host()).map_err(io::Error::other)?
        }
        false => Wire::Plain,
    };
    let stream = wire.over(Box::new(socket)).await?;
    let opened = client::open::<Empty<Bytes>>(stream, &http1::Builder::new()).await;
    let (mut sender, _) = opened.map_err(io::Error::other)?;
    let request = Request::options("/")
        .header(HOST, url.authority())
        .header(marker, "1");
    let request = request.body(Empty::new()).map_err(io::Error::other)?;
    let response = sender.send_request(request).await;
    Ok(response.map_err(io::Error::other)?.map(drop))
}

#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crate::wire::SIGNATURE_ALGORITHMS.supported_schemes()
    }
}
