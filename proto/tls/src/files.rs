//! Loads certificates and private keys from PEM files.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_terms::text;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// The permission bits for users other than the owner and the group.
const WORLD_PERMISSIONS: u32 = 0o007;

/// Maximum file size; far above the largest bundle of CA certificates.
const FILE_BYTES_MAX: u64 = 4 << 20;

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
    /// An error about the file at `path`.
    pub fn of(path: &Path, problem: impl ToString) -> Self {
        Self {
            path: path.into(),
            problem: problem.to_string(),
        }
    }
}

/// A certificate chain and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The file with the chain, leaf certificate first.
    pub cert: PathBuf,
    /// The file with the key. Only its owner and group may read it.
    pub key: PathBuf,
}

fn read(path: &Path) -> Result<String, text::Error> {
    text::read(
        std::fs::File::open(path).map_err(text::Error::Io)?,
        FILE_BYTES_MAX,
    )
}

/// The text of a small file, such as a key set.
///
/// # Errors
/// It cannot be read, is too large or is not UTF-8.
pub fn text_file(path: &Path) -> Result<String, Error> {
    read(path).map_err(|e| Error::of(path, e))
}

/// The text of a PEM file. Comments around its blocks may be in any 8-bit encoding.
fn read_pem(path: &Path) -> Result<String, Error> {
    let Err(text::Error::NotUtf8 { .. }) = read(path) else {
        return text_file(path);
    };
    let bytes = std::fs::read(path).map_err(|e| Error::of(path, e))?;
    let text =
        text::decode(String::from_utf8_lossy(&bytes).as_bytes()).map_err(|e| Error::of(path, e))?;
    match text.contains("-----BEGIN ") {
        true => Ok(text),
        false => Err(Error::of(
            path,
            "the file is binary, probably DER or PKCS#12; convert it to PEM",
        )),
    }
}

/// The certificates in a file.
///
/// # Errors
/// It cannot be read, or has none.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let failed = |problem| Error::of(path, problem);
    // Concatenated files may each have a byte order mark.
    let text = read_pem(path)?.replace('\u{feff}', "");
    let found = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    match found.map_err(failed)? {
        none if none.is_empty() => Err(Error::of(path, "no certificate found in the file")),
        found => Ok(found),
    }
}

fn check_mode(path: &Path) -> Result<(), Error> {
    let mode = std::fs::metadata(path)
        .map_err(|e| Error::of(path, e))?
        .permissions()
        .mode();
    match mode & WORLD_PERMISSIONS {
        0 => Ok(()),
        _ => Err(Error::of(
            path,
            "the file is accessible to all users: restrict it with chmod o-rwx",
        )),
    }
}

/// The text of a file that only its owner and their group may read, such as a token or a password.
///
/// # Errors
/// It cannot be read, or others may read it, too.
pub fn secret(path: &Path) -> Result<String, Error> {
    check_mode(path)?;
    text_file(path)
}

/// The first line of a secret file, such as a token or a password.
///
/// # Errors
/// Same as [`secret`], or it is empty.
pub fn secret_line(path: &Path) -> Result<String, Error> {
    let text = secret(path)?;
    let line = text::first_line(&text).ok_or_else(|| Error::of(path, "the file is empty"))?;
    Ok(line.into())
}

/// The first key of a file.
///
/// # Errors
/// Same as [`secret`], or it has no unencrypted key.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, Error> {
    check_mode(path)?;
    let text = read_pem(path)?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(Error::of(
            path,
            "the private key is encrypted; decrypt it with `openssl pkey`",
        ));
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|e| Error::of(path, e))
}

/// Loads trusted CA certificates.
pub(crate) fn load_roots(path: &Path) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path)? {
        roots.add(certificate).map_err(|e| Error::of(path, e))?;
    }
    Ok(roots)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write_temp_file(bytes: impl AsRef<[u8]>) -> tempfile::NamedTempFile {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        file
    }

    #[test]
    fn certificate_and_secret_files_may_have_a_bom_and_crlf_line_endings() {
        let clean = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
        let saved = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
        let read = |bytes: &[u8]| certificates(write_temp_file(bytes).path()).unwrap();
        assert_eq!(
            read(saved.repeat(2).as_bytes()),
            read(clean.repeat(2).as_bytes())
        );
        assert_eq!(read(&[b"caf\xe9\n", clean.as_bytes()].concat()).len(), 1);
        assert_eq!(
            secret(write_temp_file("\u{feff}token\r\n").path()).unwrap(),
            "token\n"
        );
    }

    #[test]
    fn error_for_an_unusable_private_key_file_names_the_cause() {
        for (bytes, cause) in [
            (
                &b"-----BEGIN ENCRYPTED PRIVATE KEY-----\n"[..],
                "is encrypted",
            ),
            (b"\x30\x82\x01\xff", "DER"),
            (b"\xff\xfe-\0", "UTF-16"),
        ] {
            assert!(
                key(write_temp_file(bytes).path())
                    .unwrap_err()
                    .problem
                    .contains(cause),
                "{cause}"
            );
        }
    }
}
