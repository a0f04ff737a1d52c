//! Stores and finds the SCRAM verifiers of users. The Kafka gateway runs the SCRAM handshake.

use quorate_machine::command::Scram;
use quorate_machine::read;

use crate::access::Need;
use crate::error::CommandError;
use crate::{Context, FIRST, Service};

impl Service {
    /// A user's SCRAM verifiers, from this node's local state.
    pub fn scram_verifiers(&self, user: &str) -> Vec<Scram> {
        let catalogue = self.0.directory.catalogue();
        let found = match self.served(FIRST).filter(|_| catalogue.revision == 0) {
            Some(first) => read::user(&first.shard.state().read(), user)
                .ok()
                .flatten()
                .map(|info| info.user),
            None => catalogue.user(user).and_then(|copy| copy.user.clone()),
        };
        found.map(|user| user.scram).unwrap_or_default()
    }

    /// Replaces or removes a user's verifier for the hash function with `bits` bits.
    ///
    /// # Errors
    /// See [`CommandError`].
    pub async fn set_scram(
        &self,
        context: &Context,
        user: &str,
        bits: u32,
        new: Option<Scram>,
    ) -> Result<(), CommandError> {
        let change = |user: &mut quorate_machine::command::User| {
            user.scram.retain(|known| known.bits != bits);
            user.scram.extend(new.clone());
            Ok(())
        };
        context.permit(Need::Self_(user))?;
        let done = self.change_user(context, user, change).await;
        self.await_propagation(context, done, true).await
    }
}
