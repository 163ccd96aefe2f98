"""Chooses the object store of a test. The variable VLTAVA_TEST_STORE names it, and the default is `s3`."""

import os
from collections.abc import Callable

from support.azure_server import AzureServer
from support.emulators import AzuriteProxy, FakeGcsProxy
from support.gcs_server import GcsServer
from support.s3_server import S3Server
from support.store_server import StoreServer

STORES: dict[str, Callable[[], StoreServer]] = {
    "s3": S3Server,
    "azure": AzureServer,
    "gcs": GcsServer,
    "azurite": AzuriteProxy,
    "fake-gcs-server": FakeGcsProxy,
}
CHOSEN = os.environ.get("VLTAVA_TEST_STORE", "s3")


def new_store() -> StoreServer:
    return STORES[CHOSEN]()
