//! Tests which certificates clients and servers accept, using in-memory TLS handshakes.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_tls::{Acceptor, Connector, HTTP_2, Identity, names};
use rcgen::{
    BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, SanType,
    date_time_ymd,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const SHOP: &str = "shop";

struct Authority(PathBuf, Issuer<'static, KeyPair>);

impl Authority {
    fn new(dir: &Path, name: &str) -> Self {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let path = dir.join(format!("{name}.crt"));
        fs::write(
            &path,
            params.self_signed(&key).expect("a certificate").pem(),
        )
        .expect("written");
        Self(path, Issuer::new(params, key))
    }

    /// A certificate for localhost with this URI, if any, valid until this year.
    fn issue(&self, name: &str, uri: Option<String>, until: i32) -> Identity {
        let mut params = CertificateParams::new(vec!["localhost".into()]).expect("a name");
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ClientAuth,
            ExtendedKeyUsagePurpose::ServerAuth,
        ];
        params.not_after = date_time_ymd(until, 1, 1);
        params
            .subject_alt_names
            .extend(uri.map(|uri| SanType::URI(uri.try_into().expect("ASCII"))));
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &self.1).expect("a certificate");
        let identity = Identity {
            cert: self.0.with_extension(name),
            key: self.0.with_extension(format!("{name}-key")),
        };
        fs::write(&identity.cert, certificate.pem()).expect("written");
        fs::write(&identity.key, key.serialize_pem()).expect("written");
        fs::set_permissions(&identity.key, fs::Permissions::from_mode(0o600)).expect("an own file");
        identity
    }
}

/// Performs a handshake and echoes one byte.
async fn try_handshake(acceptor: &Acceptor, connector: &Connector) -> Result<(), String> {
    handshake_user(acceptor, connector).await.map(drop)
}

/// Performs a handshake, echoes one byte, and returns the user that the server saw.
async fn handshake_user(
    acceptor: &Acceptor,
    connector: &Connector,
) -> Result<Option<String>, String> {
    let (here, there) = tokio::io::duplex(64 * 1024);
    let serves = async {
        let mut io = acceptor.accept(there).await?;
        let byte = io.read_u8().await?;
        io.write_u8(byte).await?;
        io.flush().await?;
        Ok(io.user().map(str::to_owned))
    };
    let asks = async {
        let mut io = connector.connect("localhost", here).await?;
        io.write_u8(7).await?;
        io.flush().await?;
        io.read_u8().await
    };
    let (served, asked): (io::Result<_>, io::Result<_>) = tokio::join!(serves, asks);
    asked.and(served).map_err(|e| e.to_string())
}

#[tokio::test]
async fn members_accept_only_peers_from_their_own_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let own = Authority::new(dir.path(), "own");
    let other = Authority::new(dir.path(), "other");
    let member = |authority: &Authority, name: &str, cluster: &str, until: i32| {
        authority.issue(name, Some(names::of_node(cluster, name)), until)
    };
    let n1 = member(&own, "n1", SHOP, 2999);
    let ca = || own.0.clone();
    let acceptor = Acceptor::for_members(n1.clone(), ca(), SHOP.into()).expect("files");
    let as_member = |identity: &Identity| {
        Connector::to_members(identity.clone(), ca(), SHOP.into()).expect("files")
    };
    assert_eq!(
        try_handshake(&acceptor, &as_member(&member(&own, "n2", SHOP, 2999))).await,
        Ok(())
    );
    for (who, identity) in [
        ("a client", own.issue("app", None, 2999)),
        (
            "a member of another cluster",
            member(&own, "n3", "bank", 2999),
        ),
        (
            "a member by another authority",
            member(&other, "n4", SHOP, 2999),
        ),
        (
            "a member whose certificate has expired",
            member(&own, "n5", SHOP, 2020),
        ),
    ] {
        assert!(
            try_handshake(&acceptor, &as_member(&identity))
                .await
                .is_err(),
            "{who} is let in"
        );
        // A member must not accept such a certificate from a server either.
        let served = Acceptor::for_clients(identity, None, SHOP.into(), HTTP_2).expect("files");
        assert!(
            try_handshake(&served, &as_member(&n1)).await.is_err(),
            "{who} is taken for a member"
        );
    }
    let nobody = Connector::to_servers(Some(ca()), None).expect("files");
    assert!(
        try_handshake(&acceptor, &nobody).await.is_err(),
        "who has no certificate is let in"
    );
}

#[tokio::test]
async fn client_handshake_fails_unless_every_required_certificate_is_valid() {
    let dir = tempfile::tempdir().expect("a directory");
    let own = Authority::new(dir.path(), "own");
    let other = Authority::new(dir.path(), "other");
    let server = own.issue("server", None, 2999);
    let open = Acceptor::for_clients(server.clone(), None, SHOP.into(), HTTP_2).expect("files");
    let closed =
        Acceptor::for_clients(server, Some(own.0.clone()), SHOP.into(), HTTP_2).expect("files");
    let client = |ca: &Authority, identity| {
        Connector::to_servers(Some(ca.0.clone()), identity).expect("files")
    };
    assert_eq!(try_handshake(&open, &client(&own, None)).await, Ok(()));
    assert!(
        try_handshake(&open, &client(&other, None)).await.is_err(),
        "a server that nobody vouches for"
    );
    assert!(
        try_handshake(&closed, &client(&own, None)).await.is_err(),
        "without a certificate"
    );
    assert!(
        try_handshake(&closed, &client(&own, Some(other.issue("app", None, 2999))))
            .await
            .is_err(),
        "by another"
    );
    assert!(
        try_handshake(&closed, &client(&own, Some(own.issue("old", None, 2020))))
            .await
            .is_err(),
        "an expired one"
    );
    assert_eq!(
        try_handshake(&closed, &client(&own, Some(own.issue("app", None, 2999)))).await,
        Ok(())
    );
}

#[tokio::test]
async fn user_certificate_is_valid_only_for_its_own_cluster() {
    let dir = tempfile::tempdir().expect("a directory");
    let own = Authority::new(dir.path(), "own");
    let server = own.issue("server", None, 2999);
    let acceptor =
        Acceptor::for_clients(server, Some(own.0.clone()), SHOP.into(), HTTP_2).expect("files");
    for (uri, user) in [
        (Some(names::of_user(SHOP, "ada")), Some("ada")),
        (Some(names::of_user("bank", "ada")), None),
        (Some(names::of_node(SHOP, "n1")), None),
        (None, None),
    ] {
        let identity = own.issue("app", uri.clone(), 2999);
        let client = Connector::to_servers(Some(own.0.clone()), Some(identity)).expect("files");
        assert_eq!(
            handshake_user(&acceptor, &client).await,
            Ok(user.map(str::to_owned)),
            "{uri:?}"
        );
    }
}

#[test]
fn world_readable_private_key_is_rejected() {
    let dir = tempfile::tempdir().expect("a directory");
    let identity = Authority::new(dir.path(), "own").issue("server", None, 2999);
    fs::set_permissions(&identity.key, fs::Permissions::from_mode(0o644)).expect("an own file");
    let refused = Acceptor::for_clients(identity, None, SHOP.into(), HTTP_2)
        .err()
        .expect("it is refused")
        .to_string();
    assert!(refused.contains("chmod o-rwx"), "{refused}");
}
