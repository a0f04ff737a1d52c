//! Parses the `authorization` header (Bearer or Basic) for both gRPC and HTTP.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_service::access::credentials::{Credentials, Secret};

/// A gRPC call's credentials: its `authorization` header, or else its client certificate's user.
pub fn of_call(header: Option<&[u8]>, certified_user: Option<&str>) -> Credentials {
    match (header, certified_user) {
        (Some(value), _) => (str::from_utf8(value).ok().filter(|it| it.is_ascii()))
            .and_then(read)
            .unwrap_or(Credentials::Unreadable),
        (None, Some(user)) => Credentials::Certificate(user.to_owned()),
        (None, None) => Credentials::None,
    }
}

/// Parses a token, or a user name and password. Returns `None` for anything else.
pub fn read(value: &str) -> Option<Credentials> {
    let (scheme, rest) = value.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(Credentials::Token(Secret::new(rest.trim().to_owned())));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let both = Secret::new(String::from_utf8(STANDARD.decode(rest.trim()).ok()?).ok()?);
    let (name, password) = both.expose().split_once(':')?;
    Some(Credentials::Password(
        name.to_owned(),
        Secret::new(password.to_owned()),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_http_authorization_schemes() {
        let secret = |text: &str| Secret::new(text.into());
        assert_eq!(read("bearer abc"), Some(Credentials::Token(secret("abc"))));
        // RFC 7617: the password may contain colons, but the name may not.
        let password = Credentials::Password("Aladdin".into(), secret("open:sesame"));
        assert_eq!(
            read(&format!("Basic {}", STANDARD.encode("Aladdin:open:sesame"))),
            Some(password)
        );
        for wrong in ["abc", "Digest abc", "Basic %%", "Basic YWJj"] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
