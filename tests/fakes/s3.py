"""An S3 server on loopback with one bucket, `b`, in memory. It also imitates STS, SSO and the instance metadata.

Source: the API references of Amazon S3, STS and the IAM Identity Center portal; "Instance metadata" for Amazon EC2.
"""

import json
import re
import threading
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

MODIFIED, MODIFIED_ISO = "Fri, 01 Jan 2027 00:00:00 GMT", "2027-01-01T00:00:00Z"
#: The credentials that it issues expire then.
EXPIRY, EXPIRY_MS = "2100-01-01T00:00:00Z", 4_102_444_800_000


@dataclass
class Request:
    method: str
    path: str
    query: dict
    headers: Message
    body: bytes

    @property
    def key_id(self):
        return self._scope[0]

    @property
    def region(self):
        return self._scope[2]

    @property
    def has_checksum(self):
        return any("checksum" in name.lower() for name in self.headers)

    @property
    def _scope(self):
        match = re.search(r"Credential=([^,]*)", self.headers.get("Authorization", ""))
        return match[1].split("/") if match else ["", "", ""]


@dataclass
class Response:
    status: int = 200
    body: str | bytes = b""
    headers: dict = field(default_factory=dict)


def error(status, code, message="", details="", **headers):
    return Response(status, f"<Error><Code>{code}</Code><Message>{message}</Message>{details}</Error>", headers)


class FakeS3(ThreadingHTTPServer):
    def __init__(self, tls=None):
        super().__init__(("127.0.0.1", 0), _Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.destination = f"s3://b?endpoint={self.url}&region=us-east-1"
        self.objects, self._parts = {}, {}
        self.archived = set()  # the keys that are listed, but cannot be read
        self.locked = set()  # the keys that cannot be replaced or deleted
        self.requests = []  # to the bucket
        self.logins = []  # all other requests
        self.refuse = lambda _request: None  # returns a response instead of the usual one

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.005,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def respond(self, request):
        is_for_bucket = request.path.split("/")[1] == "b"
        (self.requests if is_for_bucket else self.logins).append(request)
        return self.refuse(request) or (self._bucket(request) if is_for_bucket else _login(request))

    def _bucket(self, request):
        key = request.path.removeprefix("/b").lstrip("/")
        if "list-type" in request.query:
            return self._list(request.query.get("prefix", ""))
        if request.method in ("GET", "HEAD"):
            return self._read(key, request)
        if key in self.locked:
            return error(403, "AccessDenied")
        if request.method == "POST":
            return self._start_or_complete(key, request)
        if "partNumber" in request.query:
            self._parts[int(request.query["partNumber"])] = request.body
        elif request.method == "PUT":
            self._store(key, request.body)
        elif "uploadId" not in request.query:
            self.objects.pop(key, None)
        return Response()

    def _list(self, prefix):
        modified = f"<LastModified>{MODIFIED_ISO}</LastModified>"
        entries = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(content)}</Size>{modified}</Contents>"
            for key, content in sorted(self.objects.items())
            if key.startswith(prefix)
        )
        return Response(body=f"<ListBucketResult>{entries}</ListBucketResult>")

    def _store(self, key, content):
        self.objects[key] = content
        self.archived.discard(key)

    def _read(self, key, request):
        if key not in self.objects:
            return error(404, "NoSuchKey")
        if key in self.archived and request.method == "GET":
            return error(403, "InvalidObjectState")
        content, wanted = self.objects[key], request.headers.get("Range")
        if not wanted:
            return Response(body=content)
        first, last = map(int, wanted.removeprefix("bytes=").split("-"))
        last = min(last, len(content) - 1)
        return Response(206, content[first : last + 1], {"Content-Range": f"bytes {first}-{last}/{len(content)}"})

    def _start_or_complete(self, key, request):
        if "uploads" in request.query:
            self._parts = {}
            return Response(
                body="<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>"
            )
        self._store(key, b"".join(part for _, part in sorted(self._parts.items())))
        return Response(body='<CompleteMultipartUploadResult><ETag>"1"</ETag></CompleteMultipartUploadResult>')


def _login(request):
    if request.path == "/federation/credentials":
        issued = {"accessKeyId": "sso", "secretAccessKey": "s", "sessionToken": "t", "expiration": EXPIRY_MS}
        return Response(body=json.dumps({"roleCredentials": issued}))
    if request.path.endswith("/security-credentials/node"):
        issued = {"AccessKeyId": "instance", "SecretAccessKey": "s", "Token": "t", "Expiration": EXPIRY}
        return Response(body=json.dumps(issued))
    if request.path.startswith("/latest/"):  # a session token, or the name of the role
        return Response(body="node")
    action = dict(parse_qsl(request.body.decode()))["Action"]
    issued = {"AccessKeyId": action, "SecretAccessKey": "s", "SessionToken": "t", "Expiration": EXPIRY}
    fields = "".join(f"<{name}>{value}</{name}>" for name, value in issued.items())
    return Response(body=f"<Response><{action}Result><Credentials>{fields}</Credentials></{action}Result></Response>")


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        response = self.server.respond(Request(self.command, unquote(url.path), query, self.headers, body))
        content = response.body.encode() if isinstance(response.body, str) else response.body
        self.send_response(response.status)
        usual = {"ETag": '"1"', "Last-Modified": MODIFIED, "Content-Length": len(content)}
        for name, value in (usual | response.headers).items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(content)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET  # noqa: N815  http.server names them

    def log_message(self, *args):
        pass
