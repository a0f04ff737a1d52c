//! A client's login credentials. The gateway passes them with each request to the cluster, which
//! checks them.

use quorate_client::ClientBuilder;

/// A user name with its secret.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Credentials {
    /// Ignored if the secret is a token.
    pub user: String,
    /// A password, an API token or a JWT.
    pub secret: String,
}

impl Credentials {
    /// Whether the secret is a token.
    pub fn is_token(&self) -> bool {
        self.secret.starts_with("qrt_")
            || self.secret.starts_with("eyJ") && self.secret.matches('.').count() == 2
    }

    /// Makes a client log in with these credentials.
    pub fn add_to(&self, builder: ClientBuilder) -> ClientBuilder {
        let Self { user, secret } = self;
        if self.is_token() {
            builder.token(secret)
        } else {
            builder.password(user, secret)
        }
    }
}
