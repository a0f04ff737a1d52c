//! gRPC handlers for the `Users` service: users, tokens and permissions.

use quorate_machine::command::{ApiToken, Grant, Permission, Resource};
use quorate_machine::read::UserInfo;
use quorate_proto::v1;
use quorate_proto::v1::users_server::Users;
use quorate_service::access::Proof;
use quorate_service::access::credentials::Secret;
use quorate_service::access::users::Change;
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::credentials;
use super::status::Failure;

#[tonic::async_trait]
impl Users for Api {
    async fn create(
        &self,
        request: Request<v1::CreateUserRequest>,
    ) -> Result<Response<v1::CreateUserResponse>, Status> {
        let caller = credentials(&request);
        let v1::CreateUserRequest {
            name,
            password,
            grants,
            token,
        } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        let password = Some(Secret::new(password));
        let change = Change {
            password,
            grant: grants.into_iter().map(grant_in).collect(),
            ..Change::default()
        };
        let token = token.map(|v1::NewToken { name, hash }| (name, hash));
        self.0
            .create_user(&context, name, token, change)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::CreateUserResponse {}))
    }

    async fn update(
        &self,
        request: Request<v1::UpdateUserRequest>,
    ) -> Result<Response<v1::UpdateUserResponse>, Status> {
        let caller = credentials(&request);
        let v1::UpdateUserRequest {
            name,
            password,
            grant,
            revoke,
        } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        let grants = |grants: Vec<v1::Grant>| grants.into_iter().map(grant_in).collect();
        let change = Change {
            password: password.map(Secret::new),
            grant: grants(grant),
            revoke: grants(revoke),
        };
        self.0
            .update_user(&context, &name, change)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::UpdateUserResponse {}))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteUserRequest>,
    ) -> Result<Response<v1::DeleteUserResponse>, Status> {
        let caller = credentials(&request);
        let v1::DeleteUserRequest { name } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        self.0
            .delete_user(&context, &name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::DeleteUserResponse {}))
    }

    async fn list(
        &self,
        request: Request<v1::ListUsersRequest>,
    ) -> Result<Response<v1::ListUsersResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListUsersRequest { after, limit } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        let (users, more) = self
            .0
            .users(&context, &after, limit)
            .await
            .map_err(Failure::from)?;
        self.budgeted_response(
            &context,
            v1::ListUsersResponse {
                users: users.into_iter().map(user_out).collect(),
                more,
            },
        )
    }

    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::CreateTokenResponse>, Status> {
        let caller = credentials(&request);
        let v1::CreateTokenRequest {
            user,
            token,
            ttl_ms,
        } = request.into_inner();
        let v1::NewToken { name, hash } = token.unwrap_or_default();
        let context = self.admit(&caller, String::new()).await?;
        self.0
            .create_token(&context, &user, (name, hash), ttl_ms)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::CreateTokenResponse {}))
    }

    async fn revoke_token(
        &self,
        request: Request<v1::RevokeTokenRequest>,
    ) -> Result<Response<v1::RevokeTokenResponse>, Status> {
        let caller = credentials(&request);
        let v1::RevokeTokenRequest { user, name } = request.into_inner();
        let context = self.admit(&caller, String::new()).await?;
        self.0
            .revoke_token(&context, &user, &name)
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::RevokeTokenResponse {}))
    }

    async fn who_am_i(
        &self,
        request: Request<v1::WhoAmIRequest>,
    ) -> Result<Response<v1::WhoAmIResponse>, Status> {
        let caller = credentials(&request);
        let context = self.admit_to_node(&caller).await?;
        let found = self.0.who_am_i(&context).await.map_err(Failure::from)?;
        let mut response = v1::WhoAmIResponse::default();
        if let Some((user, by)) = found {
            response.certificate = by == Proof::Certificate;
            response.token = if let Proof::Token(name) = by {
                name
            } else {
                String::new()
            };
            response.user = Some(user_out(user));
        }
        Ok(Response::new(response))
    }

    async fn can(
        &self,
        request: Request<v1::CanRequest>,
    ) -> Result<Response<v1::CanResponse>, Status> {
        let caller = credentials(&request);
        let v1::CanRequest {
            user,
            namespace,
            permission,
            resource,
            name,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let permission = Permission::try_from(permission).map_err(|_| {
            Failure::not_known(
                "permission",
                "publish, consume, peek, redrive, manage, admin",
            )
        })?;
        let resource = Resource::try_from(resource)
            .map_err(|_| Failure::not_known("resource", "queue, subject, key"))?;
        let can = self
            .0
            .can(&context, &user, permission, (resource, &name))
            .await
            .map_err(Failure::from)?;
        Ok(Response::new(v1::CanResponse { can }))
    }
}

// Resources and permissions have the same numbers on the wire as in the log. A test checks this.

fn grant_in(grant: v1::Grant) -> Grant {
    let v1::Grant {
        namespace,
        resource,
        pattern,
        permissions,
    } = grant;
    Grant {
        namespace,
        resource,
        pattern,
        permissions,
    }
}

fn user_out(info: UserInfo) -> v1::User {
    let token = |ApiToken {
                     name, expires_ms, ..
                 }| v1::Token {
        name,
        expires_at_ms: expires_ms,
    };
    let grant = |Grant {
                     namespace,
                     resource,
                     pattern,
                     permissions,
                 }| v1::Grant {
        namespace,
        resource,
        pattern,
        permissions,
    };
    v1::User {
        name: info.name,
        has_password: !info.user.password.is_empty(),
        tokens: info.user.tokens.into_iter().map(token).collect(),
        grants: info.user.grants.into_iter().map(grant).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permission_and_resource_enums_have_the_same_numbers_in_the_api_and_the_log() {
        for number in 0..10 {
            let wire = v1::Permission::try_from(number);
            let log = Permission::try_from(number);
            let wire = wire.map(|one| {
                one.as_str_name()
                    .trim_start_matches("PERMISSION_")
                    .to_lowercase()
            });
            assert_eq!(
                wire.ok(),
                log.ok().map(|one| format!("{one:?}").to_lowercase())
            );
            let wire = v1::Resource::try_from(number);
            let log = Resource::try_from(number);
            let wire = wire.map(|one| {
                one.as_str_name()
                    .trim_start_matches("RESOURCE_")
                    .to_lowercase()
            });
            let wire = wire.map(|name| name.replace("unspecified", "queue"));
            assert_eq!(
                wire.ok(),
                log.ok().map(|one| format!("{one:?}").to_lowercase())
            );
        }
    }
}
