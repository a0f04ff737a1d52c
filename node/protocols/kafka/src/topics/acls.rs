//! Answers Kafka's requests for ACLs and client quotas. Quorate has grants and namespace quotas
//! instead.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse,
    DescribeAclsRequest, DescribeAclsResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
};

use crate::caller::Caller;

const CODE: i16 = Code::SecurityDisabled.code();
const ADVICE: &str = "Quorate has no Kafka ACLs; manage permissions with `quorate grant`";

pub(crate) async fn describe(_: &Caller, _: DescribeAclsRequest) -> DescribeAclsResponse {
    build!(DescribeAclsResponse {
        error_code: CODE,
        error_message: Some(ADVICE.into())
    })
}

pub(crate) async fn create(_: &Caller, request: CreateAclsRequest) -> CreateAclsResponse {
    let refused = build!(AclCreationResult {
        error_code: CODE,
        error_message: Some(ADVICE.into())
    });
    build!(CreateAclsResponse {
        results: vec![refused; request.creations.len()]
    })
}

pub(crate) async fn delete(_: &Caller, request: DeleteAclsRequest) -> DeleteAclsResponse {
    let refused = build!(DeleteAclsFilterResult {
        error_code: CODE,
        error_message: Some(ADVICE.into())
    });
    build!(DeleteAclsResponse {
        filter_results: vec![refused; request.filters.len()]
    })
}

/// Returns an empty list of client quotas. `kafka-configs` requests quotas when it lists SCRAM
/// credentials.
pub(crate) async fn describe_quotas(
    _: &Caller,
    _: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    build!(DescribeClientQuotasResponse {
        error_message: None,
        entries: Some(Vec::new())
    })
}
