//! Sets up `dev --secure`: a private CA, node certificates and an administrator.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use quorate_client::{Client, Error, Grant, NewUser, Reason, Tls, Token};
use quorate_node::config::{self, Config};
use quorate_node::service::access::credentials::Secret;
use quorate_tls::Identity;

use crate::Failure;
use crate::access::{secret, tls};
use crate::output::terminal::quoted;

const ADMIN: &str = "admin";
/// The host names and addresses that node certificates cover.
const HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// Validity of the certificates, long enough for any trial.
const DAYS: u32 = 365;

/// The certificates and token, stored in the data directory and reused at the next start.
pub(super) struct Secured {
    certificates: PathBuf,
    token_file: PathBuf,
    token: Token,
}

impl Secured {
    /// Creates the CA and the token file if they are missing. `secret` must be random.
    pub(super) fn prepare(dir: &Path, secret: [u8; 32]) -> Result<Self, Failure> {
        let certificates = dir.join("tls");
        let token_file = dir.join("admin.token");
        if !certificates.join("ca.crt").exists() {
            tls::make_authority(&certificates, "dev", DAYS)?;
        }
        let token = match token_file.exists() {
            true => Token::from(secret::read_secret_file(&token_file)?),
            false => {
                let token = Token::new(ADMIN, secret);
                let file = OpenOptions::new()
                    .write(true)
                    .create_new(true)
                    .mode(0o600)
                    .open(&token_file);
                let written = file.and_then(|mut file| file.write_all(token.as_str().as_bytes()));
                let unwritten = |e| {
                    Failure::new(
                        format!("{}: {e}", token_file.display()),
                        "choose another --data-dir",
                    )
                };
                written.map_err(unwritten)?;
                token
            }
        };
        Ok(Self {
            certificates,
            token_file,
            token,
        })
    }

    /// Configures a node to use TLS and to require the administrator's token.
    pub(super) fn apply(&self, config: &mut Config, host: IpAddr) -> Result<(), Failure> {
        let mut stem = config.name.clone();
        let mut hosts = HOSTS.map(str::to_owned).to_vec();
        // A new listen address needs its own certificate file, since a certificate from an earlier
        // start does not cover that address.
        if !hosts.contains(&host.to_string()) {
            stem = format!("{stem}-{host}").replace([':', '.'], "-");
            hosts.push(host.to_string());
        }
        let file = |name: &str| self.certificates.join(name);
        let cert = file(&format!("{stem}.crt"));
        let key = file(&format!("{stem}.key"));
        if !cert.exists() {
            tls::issue_certificate(
                &self.certificates,
                &stem,
                std::slice::from_ref(&config.name),
                Some(&hosts),
                DAYS,
            )?;
        }
        let identity = Identity { cert, key };
        config.tls = Some(config::Tls {
            identity,
            client_ca: None,
            peer_ca: file("ca.crt"),
        });
        config.first_token = Some(Secret::new(self.token.as_str().to_owned()).hash());
        Ok(())
    }

    /// Creates the administrator unless it exists. Returns example shell commands for using the
    /// cluster.
    pub(super) async fn ensure_admin(&self, endpoints: &[String]) -> Result<[String; 3], Failure> {
        let ca = self.certificates.join("ca.crt");
        let client = Client::builder()
            .endpoints(endpoints)
            .tls(Tls::new().ca(&ca))
            .token(self.token.as_str());
        let token = Some(("dev".to_owned(), self.token.clone()));
        let admin = NewUser {
            token,
            grants: vec![Grant::admin()],
            password: None,
        };
        let users = client.build()?.users();
        // The file may hold the token of an administrator who was created by hand.
        let is_ours = self.token.as_str().splitn(3, '_').nth(2) == Some(ADMIN);
        match if is_ours {
            users.create(ADMIN, admin).await
        } else {
            users.list().await.map(drop)
        } {
            Err(Error::Refused(refusal)) if refusal.reason == Reason::UserExists => {}
            Err(Error::Refused(refusal)) if refusal.reason == Reason::Unauthenticated => {
                let file = self.token_file.display();
                return Err(Failure::new(
                    format!("the cluster already has users, and {file} is not a token of theirs"),
                    format!(
                        "write an administrator's token to {file}, or choose another --data-dir"
                    ),
                ));
            }
            done => done?,
        }
        let [ca, token] =
            [&ca, &self.token_file].map(|path| quoted(&path.to_string_lossy()).into_owned());
        Ok([
            format!(
                "export QUORATE_ENDPOINT={} QUORATE_CA_CERT={ca} QUORATE_TOKEN_FILE={token}",
                endpoints.join(",")
            ),
            "quorate whoami".into(),
            "quorate queue create orders".into(),
        ])
    }
}
