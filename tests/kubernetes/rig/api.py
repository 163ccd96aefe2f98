"""Requests to the API server as its administrator. Polling with kubectl would take the CPU from the pods."""

import functools
import json
import ssl
import urllib.error
import urllib.request
from http.client import HTTPResponse
from typing import Any

from rig import state

SERVER = "https://10.77.0.1:6443"
Object = dict[str, Any]


@functools.cache
def credentials() -> ssl.SSLContext:
    context = ssl.create_default_context(cafile=state() / "ca.crt")
    context.load_cert_chain(state() / "admin.crt", state() / "admin.key")
    return context


def call(path: str, method: str = "GET", body: Object | None = None) -> HTTPResponse:
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(SERVER + path, data, {"Content-Type": kind}, method=method)
    response: HTTPResponse = urllib.request.urlopen(request, context=credentials())
    return response


def change(method: str, path: str, body: Object | None = None) -> None:
    """Sends a change. It is no error if the object to create exists, or if the object to change is gone."""
    try:
        call(path, method, body).close()
    except urllib.error.HTTPError as error:
        if error.code != (409 if method == "POST" else 404):
            raise


def by_name(path: str) -> dict[str, Object]:
    """The objects of a collection."""
    with call(path) as response:
        return {item["metadata"]["name"]: item for item in json.load(response)["items"]}
