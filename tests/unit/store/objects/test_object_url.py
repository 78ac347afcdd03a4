"""Object storage URLs and their credentials."""

import pytest

from dfs_core.errors import ConfigError, InvalidInput
from dfs_core.store.objects.object_url import ObjectUrl, service_options

SECRET = "hunter2"
ENDPOINT = "http://127.0.0.1:8333"


@pytest.mark.parametrize(
    ("text", "where"),
    [
        ("s3://photos", "s3://photos/"),
        ("s3://photos/vault/a/?endpoint=http://127.0.0.1:8333", "s3://photos/vault/a"),
        ("az://photos/vault/a?account=ours", "az://photos/vault/a"),
        ("file:///mnt/my%20disk/a/", "file:///mnt/my disk/a"),
    ],
)
def test_an_address_selects_service_bucket_and_prefix(text, where):
    place = ObjectUrl.parse(text)
    assert (place.text, place.location) == (text, where)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "photos",
        f"ftp://{SECRET}@host/x",
        f"s3://key:{SECRET}@photos/a",
        f"s3://photos/a?secret_access_key={SECRET}",
        f"s3://photos/a?{SECRET}",
        f"s3://photos/a?credentials={SECRET}",
        f"s3://photos/a?endpoint=http://key:{SECRET}@127.0.0.1",
        f"s3://photos/a?endpoint=http://127.0.0.1?token={SECRET}",
        f"s3://photos/a#{SECRET}",
        "s3:///a",
        "s3://photos/../a",
        "gs://photos/a",
        "az://photos/a",
        f"az://photos/a?account=ours&account_key={SECRET}",
        f"az://photos/a?account=ours&credentials={SECRET}",
        "file://mnt/a",
        "file:///",
        "file:///mnt?region=x",
        "s3://[photos",
    ],
)
def test_an_invalid_address_or_one_with_a_secret_is_refused_without_quoting_it(text):
    with pytest.raises(InvalidInput) as raised:
        ObjectUrl.parse(text)
    assert SECRET not in str(raised.value)


def test_the_credentials_of_the_cloud_machine_are_used_on_request_only(tmp_path):
    nothing = {"HOME": str(tmp_path)}
    with pytest.raises(ConfigError, match="credentials=instance"):
        service_options(ObjectUrl.parse("s3://photos/a"), nothing)
    with pytest.raises(ConfigError, match="credentials=instance"):  # half of what is needed
        service_options(ObjectUrl.parse("s3://photos/a"), {**nothing, "AWS_ACCESS_KEY_ID": "key"})
    assert service_options(ObjectUrl.parse("s3://photos/a?credentials=none"), nothing)["skip_signature"] is True
    asked = service_options(ObjectUrl.parse("s3://photos/a?credentials=instance"), nothing)
    assert asked == {"disable_bulk_delete": True}


def test_s3_credentials_come_from_the_environment_or_the_usual_file(tmp_path):
    place = ObjectUrl.parse(f"s3://photos/a?endpoint={ENDPOINT}&region=eu-north-1")
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/credentials").write_text(
        "[default]\naws_access_key_id = one\naws_secret_access_key = a%b\n"
        "[backup]\naws_access_key_id = two\naws_secret_access_key = c\naws_session_token = t\n"
    )
    environment = {"HOME": str(tmp_path)}
    found = service_options(place, environment)
    assert (found["access_key_id"], found["secret_access_key"], "session_token" in found) == ("one", "a%b", False)
    assert (found["endpoint"], found["aws_endpoint_url_s3"], found["region"]) == (ENDPOINT, ENDPOINT, "eu-north-1")
    found = service_options(place, {**environment, "AWS_PROFILE": "backup"})
    assert (found["access_key_id"], found["session_token"]) == ("two", "t")
    given = {"AWS_ACCESS_KEY_ID": "three", "AWS_SECRET_ACCESS_KEY": "d"}
    assert service_options(place, {**environment, **given})["access_key_id"] == "three"


def test_azure_needs_a_key_or_token_and_never_asks_the_machine_for_one():
    place = ObjectUrl.parse("az://photos/a?account=ours")
    with pytest.raises(ConfigError, match="AZURE_STORAGE_ACCOUNT_KEY"):
        service_options(place, {})
    found = service_options(place, {"AZURE_STORAGE_ACCOUNT_KEY": "a2V5"})
    assert found == {"account_name": "ours", "account_key": "a2V5", "credential_type": "access_key"}
    found = service_options(place, {"AZURE_STORAGE_SAS_TOKEN": "sig=x"})
    assert found == {"account_name": "ours", "sas_key": "sig=x", "credential_type": "sas_token"}


def test_a_malformed_credentials_file_is_named_but_not_quoted(tmp_path):
    path = tmp_path / "credentials"
    path.write_text(f"{SECRET}\n")
    with pytest.raises(ConfigError, match="credentials is not a valid") as raised:
        service_options(ObjectUrl.parse("s3://photos"), {"AWS_SHARED_CREDENTIALS_FILE": str(path)})
    assert SECRET not in str(raised.value)
