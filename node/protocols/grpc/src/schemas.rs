//! gRPC handlers for the `Schemas` service: a namespace's schema registry.

use quorate_machine::reply::Refusal;
use quorate_proto::v1;
use quorate_proto::v1::schemas_server::Schemas;
use quorate_service::schemas::{
    Config, Deleted, Format, Import, Level, Reference, Source, Subject, Version,
};
use tonic::{Request, Response, Status};

use super::Api;
use super::credentials::credentials;
use super::status::Failure;

#[tonic::async_trait]
impl Schemas for Api {
    async fn register(
        &self,
        request: Request<v1::RegisterSchemaRequest>,
    ) -> Result<Response<v1::RegisterSchemaResponse>, Status> {
        let caller = credentials(&request);
        let v1::RegisterSchemaRequest {
            namespace,
            subject,
            schema,
            import,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let source = source_in(schema).map_err(Failure::from)?;
        let registered = match import.map(import_in) {
            Some(import) => {
                self.0
                    .import_schema(&context, &subject, source, import)
                    .await
            }
            None => self.0.register_schema(&context, &subject, source).await,
        };
        let registered = registered.map_err(Failure::from)?;
        Ok(Response::new(v1::RegisterSchemaResponse {
            version: Some(version_out(registered.version)),
            created: registered.is_new,
        }))
    }

    async fn check(
        &self,
        request: Request<v1::CheckSchemaRequest>,
    ) -> Result<Response<v1::CheckSchemaResponse>, Status> {
        let caller = credentials(&request);
        let v1::CheckSchemaRequest {
            namespace,
            subject,
            schema,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let source = source_in(schema).map_err(Failure::from)?;
        let checked = self.0.check_schema(&context, &subject, source, None).await;
        checked.map_err(Failure::from)?;
        Ok(Response::new(v1::CheckSchemaResponse {}))
    }

    async fn get(
        &self,
        request: Request<v1::GetSchemaRequest>,
    ) -> Result<Response<v1::GetSchemaResponse>, Status> {
        let caller = credentials(&request);
        let v1::GetSchemaRequest {
            namespace,
            subject,
            version,
            id,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let found = if id == 0 {
            let number = (version != 0).then_some(version);
            let found = self
                .0
                .schema_version(&context, &subject, number, Deleted::Hidden);
            found.await.map(|(version, source)| (Some(version), source))
        } else {
            self.0
                .schema(&context, id)
                .await
                .map(|source| (None, source))
        };
        let (version, source) = found.map_err(Failure::from)?;
        let response = v1::GetSchemaResponse {
            schema: Some(source_out(source)),
            version: version.map(version_out),
        };
        self.budgeted_response(&context, response)
    }

    async fn list(
        &self,
        request: Request<v1::ListSchemasRequest>,
    ) -> Result<Response<v1::ListSchemasResponse>, Status> {
        let caller = credentials(&request);
        let v1::ListSchemasRequest { namespace, cursor } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let page = self.0.schema_subjects(&context, &cursor).await;
        let page = page.map_err(Failure::from)?;
        let response = v1::ListSchemasResponse {
            subjects: page.subjects.into_iter().map(subject_out).collect(),
            next_cursor: page.next.unwrap_or_default(),
            compatibility: level_out(page.config),
        };
        self.budgeted_response(&context, response)
    }

    async fn configure(
        &self,
        request: Request<v1::ConfigureSchemasRequest>,
    ) -> Result<Response<v1::ConfigureSchemasResponse>, Status> {
        let caller = credentials(&request);
        let v1::ConfigureSchemasRequest {
            namespace,
            subject,
            compatibility,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let level = level_in(&compatibility).map_err(Failure::from)?;
        let done = self
            .0
            .configure_schemas(&context, subject.as_deref(), |it| it.level = level);
        done.await.map_err(Failure::from)?;
        Ok(Response::new(v1::ConfigureSchemasResponse {}))
    }

    async fn delete(
        &self,
        request: Request<v1::DeleteSchemaRequest>,
    ) -> Result<Response<v1::DeleteSchemaResponse>, Status> {
        let caller = credentials(&request);
        let v1::DeleteSchemaRequest {
            namespace,
            subject,
            version,
            permanent,
        } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let done = self.0.delete_schema(&context, &subject, version, permanent);
        let versions = done.await.map_err(Failure::from)?;
        Ok(Response::new(v1::DeleteSchemaResponse { versions }))
    }

    async fn decode(
        &self,
        request: Request<v1::DecodeBodiesRequest>,
    ) -> Result<Response<v1::DecodeBodiesResponse>, Status> {
        let caller = credentials(&request);
        let v1::DecodeBodiesRequest { namespace, bodies } = request.into_inner();
        let context = self.admit(&caller, namespace).await?;
        let texts = self.0.decode_bodies(&context, bodies).await;
        let texts = texts.map_err(Failure::from)?.into_iter();
        let texts = texts.map(Option::unwrap_or_default).collect();
        self.budgeted_response(&context, v1::DecodeBodiesResponse { texts })
    }
}

fn source_in(schema: Option<v1::Schema>) -> Result<Source, Refusal> {
    let v1::Schema {
        format,
        text,
        references,
    } = schema.unwrap_or_default();
    let format = Format::from_name(&format).ok_or_else(|| Refusal::Invalid {
        field: "format",
        problem: "must be AVRO, PROTOBUF or JSON".into(),
    })?;
    let references = references.into_iter().map(|it| Reference {
        name: it.name,
        subject: it.subject,
        version: it.version,
    });
    Ok(Source {
        format,
        text,
        references: references.collect(),
    })
}

fn level_in(name: &str) -> Result<Option<Level>, Refusal> {
    match Level::from_name(name) {
        None if !name.is_empty() => Err(Refusal::Invalid {
            field: "compatibility",
            problem: format!("must be one of {}", Level::ALL.map(Level::name).join(", ")).into(),
        }),
        level => Ok(level),
    }
}

fn import_in(version: v1::SchemaVersion) -> Import {
    Import {
        id: version.id,
        number: Some(version.number),
        is_deleted: version.deleted,
        needs_mode: false,
    }
}

fn source_out(source: Source) -> v1::Schema {
    let references = source.references.into_iter().map(|it| v1::SchemaReference {
        name: it.name,
        subject: it.subject,
        version: it.version,
    });
    v1::Schema {
        format: source.format.name().into(),
        text: source.text,
        references: references.collect(),
    }
}

fn version_out(version: Version) -> v1::SchemaVersion {
    v1::SchemaVersion {
        number: version.number,
        id: version.id,
        deleted: version.is_deleted,
    }
}

fn level_out(config: Config) -> String {
    config.level.map(Level::name).unwrap_or_default().into()
}

fn subject_out(subject: Subject) -> v1::SchemaSubject {
    v1::SchemaSubject {
        name: subject.name,
        compatibility: level_out(subject.config),
        versions: subject.versions.into_iter().map(version_out).collect(),
    }
}
