//! Loads certificates and private keys from PEM files.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// What others than the owner and its group may do with a file.
const MODE_OF_OTHERS: u32 = 0o007;

/// A file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", path.display())]
pub struct Error {
    /// The file.
    pub path: PathBuf,
    /// What is wrong with it.
    pub problem: String,
}

impl Error {
    /// What is wrong with a file.
    pub fn of(path: &Path, problem: impl ToString) -> Self {
        Self { path: path.into(), problem: problem.to_string() }
    }
}

/// A certificate, with those that it was signed by, and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// File of the certificates, the own one first.
    pub cert: PathBuf,
    /// File of the key. Only its owner and their group may read it.
    pub key: PathBuf,
}

/// The certificates of a file; there is one at least.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let failed = |problem| Error::of(path, problem);
    let found = CertificateDer::pem_file_iter(path).map_err(failed)?.collect::<Result<Vec<_>, _>>();
    match found.map_err(failed)? {
        none if none.is_empty() => Err(Error::of(path, "no certificate found in the file")),
        found => Ok(found),
    }
}

fn check_mode(path: &Path) -> Result<(), Error> {
    let mode = std::fs::metadata(path).map_err(|e| Error::of(path, e))?.permissions().mode();
    match mode & MODE_OF_OTHERS {
        0 => Ok(()),
        _ => Err(Error::of(path, "the file is accessible to all users: restrict it with chmod o-rwx")),
    }
}

/// The text of a file that only its owner and their group may read, such as a token or a password.
///
/// # Errors
/// It cannot be read, or others may read it, too.
pub fn secret(path: &Path) -> Result<String, Error> {
    check_mode(path)?;
    std::fs::read_to_string(path).map_err(|e| Error::of(path, e))
}

/// The first key of a file.
pub(crate) fn key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    check_mode(path)?;
    PrivateKeyDer::from_pem_file(path).map_err(|e| Error::of(path, e))
}

/// The certificates of those who may sign others.
pub(crate) fn roots(path: &Path) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|e| Error::of(path, e))?;
    }
    Ok(roots)
}
