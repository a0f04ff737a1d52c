import subprocess

import pytest
from support import SERVER

from quorate import Client, errors


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    """The endpoint, the CA's certificate and the administrator's token file."""
    data = tmp_path_factory.mktemp("secure")
    command = [SERVER, "dev", "--secure", "--nodes=1", "--port-base=0", "--data-dir", data]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield server.stdout.readline().split()[1], data / "tls/ca.crt", data / "admin.token"
        finally:
            server.kill()


def queues(*endpoint, **options):
    with Client(*endpoint, **options) as client:
        return client.list_queues()


def test_tokens(secure):
    endpoint, ca, token = secure
    assert queues(endpoint, ca_cert=ca, token_file=token) == []
    assert queues(endpoint, ca_cert=ca, token=token.read_text()) == []
    with pytest.raises(errors.UnauthenticatedError):
        queues(endpoint, ca_cert=ca, token="wrong")


def test_the_environment_applies_only_without_endpoints(secure, monkeypatch):
    for name, value in zip(("ENDPOINT", "CA_CERT", "TOKEN_FILE"), secure, strict=True):
        monkeypatch.setenv(f"QUORATE_{name}", str(value))
    assert queues() == []
    with pytest.raises(errors.UnauthenticatedError):
        queues(secure[0], ca_cert=secure[1])


def test_a_user_with_a_password_has_only_its_permissions(secure, tmp_path):
    endpoint, ca, token = secure
    (password := tmp_path / "password").touch(0o600)
    password.write_text("long enough")
    admin = ["--endpoint", endpoint, "--ca-cert", ca, "--token-file", token]
    subprocess.run([SERVER, "user", "create", "shop", "--new-password", password, *admin], check=True)
    client = Client(endpoint, ca_cert=ca, user="shop", password="long enough")
    with client, pytest.raises(errors.PermissionDeniedError):
        client.queue("q").create()


def test_a_server_of_another_ca_is_not_trusted(secure, tmp_path):
    endpoint, _, token = secure
    subprocess.run([SERVER, "tls", "init", "--dir", tmp_path], check=True)
    with pytest.raises((errors.ConfigError, errors.NoLeaderError)):
        queues(endpoint, ca_cert=tmp_path / "ca.crt", token_file=token, timeout=1)


def test_a_missing_client_certificate_is_named(secure, tmp_path):
    endpoint, ca, _ = secure
    with pytest.raises(errors.ConfigError, match="absent"):
        queues(endpoint, ca_cert=ca, client_cert=tmp_path / "absent.crt", client_key=tmp_path / "absent.key")
