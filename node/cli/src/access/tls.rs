//! `quorate tls`: a minimal certificate authority (CA) for trying out TLS.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use clap::Subcommand;
use quorate_tls::names;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, SanType,
};

use crate::Failure;
use crate::clock::now_ms;
use crate::output::print_line;

/// File stem of the CA's certificate and key.
const CA: &str = "ca";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How far certificates are backdated, to tolerate clock skew.
const BACKDATED: Duration = DAY;

#[derive(Subcommand)]
pub(crate) enum Cmd {
    /// Create a certificate authority (CA) for a cluster.
    Init(InitArgs),
    /// Issue a certificate for a node or a client.
    Issue(IssueArgs),
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Create a CA in ./tls, and a second one for another cluster:
    quorate tls init
    quorate tls init --dir tls-of-shop --cluster shop
")]
pub(crate) struct InitArgs {
    /// Cluster name. Nodes accept only peers with the same cluster name
    #[arg(long, value_name = "NAME", default_value = "quorate")]
    cluster: String,
    /// Directory to write ca.crt and ca.key to
    #[arg(long, value_name = "DIR", default_value = "tls")]
    dir: PathBuf,
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  Issue certificates for a node with two addresses, and for a client:
    quorate tls init --dir tls-of-orders
    quorate tls issue n1 --dir tls-of-orders --host n1.example,10.0.0.1
    quorate tls issue billing --dir tls-of-orders --client
  Issue one certificate for several nodes, such as a StatefulSet's pods:
    quorate tls issue shared --dir tls-of-orders --node n1,n2,n3
")]
pub(crate) struct IssueArgs {
    /// The node's --name, or a name for the client
    name: String,
    /// Names of the nodes that use the certificate, if there are several or they differ from NAME
    #[arg(
        long,
        value_name = "NODE,…",
        value_delimiter = ',',
        conflicts_with = "client"
    )]
    node: Vec<String>,
    /// Host names and IP addresses that clients use to reach the node
    #[arg(
        long,
        value_name = "HOST,…",
        value_delimiter = ',',
        default_value = "localhost,127.0.0.1,::1"
    )]
    host: Vec<String>,
    /// Issue a client certificate instead of a node certificate
    #[arg(long, conflicts_with = "host")]
    client: bool,
    /// Directory that contains ca.crt and ca.key; the new files are written there too
    #[arg(long, value_name = "DIR", default_value = "tls")]
    dir: PathBuf,
    /// Validity period in days
    #[arg(long, value_name = "DAYS", default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

pub(crate) fn run(subcommand: &Cmd) -> Result<(), Failure> {
    match subcommand {
        Cmd::Init(args) => init(args),
        Cmd::Issue(args) => issue(args),
    }
}

fn init(args: &InitArgs) -> Result<(), Failure> {
    make_authority(&args.dir, &args.cluster, args.days)?;
    let dir = args.dir.display();
    let cluster = &args.cluster;
    print_line(&format!(
        "created the CA {dir}/ca.crt for the cluster {cluster}; do not copy {dir}/ca.key to the nodes"
    ))
}

fn issue(args: &IssueArgs) -> Result<(), Failure> {
    let hosts = (!args.client).then_some(&args.host[..]);
    let name = std::slice::from_ref(&args.name);
    let named = if args.node.is_empty() {
        name
    } else {
        &args.node
    };
    let cluster = issue_certificate(&args.dir, &args.name, named, hosts, args.days)?;
    let dir = args.dir.display();
    let name = &args.name;
    let whose = match (args.client, named.len()) {
        (true, _) => "for a client of",
        (false, 1) => "for a node of",
        (false, _) => "for nodes of",
    };
    print_line(&format!(
        "created {dir}/{name}.crt and {dir}/{name}.key {whose} the cluster {cluster}"
    ))
}

/// Creates a cluster's CA in `dir`.
pub(crate) fn make_authority(dir: &Path, cluster: &str, days: u32) -> Result<(), Failure> {
    check_name(cluster)?;
    fs::create_dir_all(dir).map_err(|e| write_failure(dir, &e))?;
    let key = KeyPair::generate().map_err(certificate_error)?;
    let certificate = authority_params(cluster, days)?
        .self_signed(&key)
        .map_err(certificate_error)?;
    write_certificate_and_key(dir, CA, &key, &certificate.pem())
}

/// Issues a certificate with the CA in `dir`, and returns the cluster's name. With `hosts`, it is a
/// certificate for the nodes in `named`, valid for those hosts. Without `hosts`, it is a client
/// certificate for the user in `named`.
pub(crate) fn issue_certificate(
    dir: &Path,
    name: &str,
    named: &[String],
    hosts: Option<&[String]>,
    days: u32,
) -> Result<String, Failure> {
    check_name(name)?;
    named.iter().try_for_each(|name| check_name(name))?;
    let ca = dir.join(CA).with_extension("crt");
    let uris = names::in_file(&ca).map_err(|e| missing_ca_failure(&e.to_string()))?;
    let cluster = uris.iter().find_map(|uri| names::cluster(uri));
    let cluster = cluster.ok_or_else(|| {
        missing_ca_failure(&format!("{} does not contain a cluster name", ca.display()))
    })?;
    let pem = quorate_tls::text_file(&ca.with_extension("key"))
        .map_err(|e| missing_ca_failure(&e.to_string()))?;
    let ca_key = KeyPair::from_pem(&pem).map_err(certificate_error)?;
    let issuer = Issuer::new(authority_params(cluster, 1)?, ca_key);

    let params = CertificateParams::new(hosts.unwrap_or_default());
    let mut params = params.map_err(|e| Failure::usage(format!("--host: {e}"), ""))?;
    params.distinguished_name = common_name(name);
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    if hosts.is_some() {
        params
            .extended_key_usages
            .push(ExtendedKeyUsagePurpose::ServerAuth);
    }
    let of = if hosts.is_some() {
        names::of_node
    } else {
        names::of_user
    };
    for name in named {
        params.subject_alt_names.push(uri_san(&of(cluster, name))?);
    }
    set_validity(&mut params, days)?;
    let key = KeyPair::generate().map_err(certificate_error)?;
    let certificate = params.signed_by(&key, &issuer).map_err(certificate_error)?;
    write_certificate_and_key(dir, name, &key, &certificate.pem())?;
    Ok(cluster.to_owned())
}

/// The CA certificate's parameters. They are rebuilt to identify the issuer whenever a certificate
/// is issued, so only the dates may vary between calls.
fn authority_params(cluster: &str, days: u32) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(Vec::new()).map_err(certificate_error)?;
    params.distinguished_name = common_name(&format!("authority of {cluster}"));
    params.subject_alt_names = vec![uri_san(&names::of_cluster(cluster))?];
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, days)?;
    Ok(params)
}

fn common_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

fn uri_san(name: &str) -> Result<SanType, Failure> {
    Ok(SanType::URI(name.try_into().map_err(certificate_error)?))
}

/// Makes a certificate valid from yesterday until `days` from now.
fn set_validity(params: &mut CertificateParams, days: u32) -> Result<(), Failure> {
    let now = UNIX_EPOCH + Duration::from_millis(now_ms());
    let date = |time| {
        let text = humantime::format_rfc3339_seconds(time).to_string();
        let mut parts = text.split(['-', 'T']).map(|part| part.parse::<i32>().ok());
        let year = parts.next()??;
        let month = parts.next()??;
        let day = parts.next()??;
        Some(rcgen::date_time_ymd(
            year,
            u8::try_from(month).ok()?,
            u8::try_from(day).ok()?,
        ))
    };
    let wrong = || {
        Failure::new(
            "the system clock's date is not valid for a certificate",
            "set the clock",
        )
    };
    params.not_before = date(now - BACKDATED).ok_or_else(wrong)?;
    params.not_after = date(now + DAY * days).ok_or_else(wrong)?;
    Ok(())
}

/// Writes a certificate, and a key that only its owner can read. Never overwrites a file.
fn write_certificate_and_key(
    dir: &Path,
    name: &str,
    key: &KeyPair,
    certificate: &str,
) -> Result<(), Failure> {
    let new = |extension: &str, mode: u32, text: &str| {
        let path = dir.join(format!("{name}.{extension}"));
        let file = fs::OpenOptions::new()
            .write(true)
            .create_new(true)
            .mode(mode)
            .open(&path);
        file.and_then(|mut file| file.write_all(text.as_bytes()))
            .map_err(|e| write_failure(&path, &e))
    };
    new("key", 0o600, &key.serialize_pem())?;
    new("crt", 0o644, certificate)
}

/// Validates a name, which becomes part of file names and URIs.
fn check_name(name: &str) -> Result<(), Failure> {
    if quorate_terms::names::is_name(name) && name.len() <= 64 {
        return Ok(());
    }
    Err(Failure::usage(
        format!("{name:?} is not a valid certificate name"),
        "use 1 to 64 characters from a-z A-Z 0-9 . _ -",
    ))
}

fn missing_ca_failure(why: &str) -> Failure {
    Failure::new(
        format!("failed to load the certificate authority: {why}"),
        "create one with `quorate tls init`, or specify its directory with --dir",
    )
}

fn write_failure(path: &Path, e: &io::Error) -> Failure {
    let action = match e.kind() {
        io::ErrorKind::AlreadyExists => {
            "existing files are not overwritten: remove the file first, or choose another --dir"
        }
        _ => "choose another --dir",
    };
    Failure::new(format!("failed to write {}: {e}", path.display()), action)
}

fn certificate_error(e: rcgen::Error) -> Failure {
    Failure::new(format!("failed to create the certificate: {e}"), "")
}
