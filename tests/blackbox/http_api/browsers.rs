//! Tests browser security: cross-site requests, CORS, session cookies and stored markup.

use super::{admin_token, api_of, single_node, stats, with_token};
use crate::harness::Cluster;

#[test]
fn cluster_without_auth_rejects_cross_site_requests_on_every_node() {
    let cluster = Cluster::start(3, &["--http-hosts", "queue.test"]);
    api_of(&cluster, cluster.leader()).ok("PUT /v1/queues/q", "");
    for node in [cluster.leader(), cluster.follower()] {
        let api = api_of(&cluster, node);
        for header in [
            "Origin: http://other.test",
            "Origin: null",
            "Sec-Fetch-Site: cross-site",
            "Host: other.test",
        ] {
            api.header(header)
                .call("POST /v1/queues/q/messages", "x")
                .fails(403, "PERMISSION_DENIED");
            api.header(header)
                .call("GET /v1/queues", "")
                .fails(403, "PERMISSION_DENIED");
        }
        api.header(&format!("Origin: {}", api.url("")))
            .get("/v1/queues");
        api.header("Host: queue.test:80").get("/v1/queues");
        let preflight = api
            .header("Origin: http://other.test")
            .header("Access-Control-Request-Method: PUT");
        assert!(
            !preflight
                .call("OPTIONS /v1/queues/q", "")
                .head
                .contains("access-control")
        );
        assert_eq!(stats(&api)["published"], 0);
    }
}

#[test]
fn cors_admits_only_the_configured_origin() {
    let (_cluster, api) = single_node(&["--http-cors-origins", "https://app.test"], "");
    let app = api.header("Origin: https://app.test");
    let allowed = "access-control-allow-origin: https://app.test";
    assert!(
        app.header("Access-Control-Request-Method: PUT")
            .call("OPTIONS /v1/queues/q", "")
            .head
            .contains(allowed)
    );
    let reply = app.call("GET /v1/queues/none", "");
    assert!(
        reply.status == 404 && reply.head.contains(allowed) && !reply.head.contains("credentials")
    );
    api.header("Origin: https://other.test")
        .call("GET /v1/queues", "")
        .fails(403, "--http-cors-origins");
}

#[test]
fn session_cookie_works_only_with_the_csrf_header_and_until_logout() {
    let (cluster, api) = single_node(&[], "");
    let admin = with_token(&api, &admin_token(&api));
    admin.ok("PUT /v1/users/ada", r#"{"password":"ada's secret"}"#);
    let jar = cluster.path("cookies");
    let login = api
        .with(&["-c", &jar, "-u", "ada:ada's secret"])
        .call("POST /v1/session", "");
    assert!(
        login.head.contains("httponly; samesite=strict"),
        "{login:?}"
    );
    let browser = api.with(&["-b", &jar]);
    browser
        .call("GET /v1/session", "")
        .fails(401, "authentication required");
    let console = browser.header("X-Requested-With: console");
    assert_eq!(console.get("/v1/session")["user"]["name"], "ada");
    console.ok("DELETE /v1/session", "");
    console.call("GET /v1/session", "").fails(401, "revoked");
    admin.ok("DELETE /v1/session", "");
    admin.get("/v1/session");
}

#[test]
fn login_session_is_revoked_by_too_many_newer_logins_or_a_password_change() {
    let (cluster, api) = single_node(&[], "");
    let admin = with_token(&api, &admin_token(&api));
    admin.ok("PUT /v1/users/ada", r#"{"password":"ada's secret"}"#);
    let log_in = |nth: usize| {
        let jar = cluster.path(&format!("cookies-{nth}"));
        api.with(&["-c", &jar, "-u", "ada:ada's secret"])
            .ok("POST /v1/session", "");
        api.with(&["-b", &jar]).header("X-Requested-With: console")
    };
    let sessions: Vec<_> = (0..=quorate_machine::limits::TOKENS_MAX)
        .map(log_in)
        .collect();
    sessions[0]
        .call("GET /v1/session", "")
        .fails(401, "revoked");
    sessions[1].get("/v1/session");
    admin.ok("PATCH /v1/users/ada", r#"{"password":"a new secret"}"#);
    sessions[1]
        .call("GET /v1/session", "")
        .fails(401, "revoked");
}

#[test]
fn html_message_body_is_never_served_as_a_web_page() {
    let (_cluster, api) = single_node(&[], "");
    api.header("Content-Type: text/html")
        .ok("POST /v1/queues/q/messages", "<script>1</script>");
    let body = api.call("GET /v1/queues/q/messages/1/body", "");
    assert_eq!(body.body, "<script>1</script>");
    for header in [
        "application/octet-stream",
        "attachment",
        "nosniff",
        "content-security-policy: sandbox",
    ] {
        assert!(body.head.contains(header), "{header}: {body:?}");
    }
    let page = api.call("GET /", "");
    assert!(
        page.body.contains("console.js")
            && page.head.contains("default-src 'none'; script-src 'self'")
    );
}

#[test]
fn the_api_can_be_switched_off() {
    let cluster = Cluster::start(1, &["--no-http-api"]);
    let statuses = ["/", "/v1/queues", "/livez"].map(|path| cluster.nodes()[0].get(path).0);
    assert_eq!(statuses, [404, 404, 200]);
}
