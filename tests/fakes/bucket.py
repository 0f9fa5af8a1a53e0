"""An S3 bucket on loopback, whose objects a test can read, archive and lock."""

import http.server
import re
import threading
from urllib.parse import parse_qs, unquote, urlsplit

_MODIFIED = "2027-01-01T00:00:00.000Z"


class Bucket(http.server.ThreadingHTTPServer):
    """Use it as a context manager. It checks no credentials, and takes one multipart upload at a time.

    Attributes:
        objects: Key -> content.
        archived: The keys that are listed, but cannot be read.
        locked: The keys that cannot be replaced or deleted.
        denies_access: Whether every request is refused, as after a key has expired.
    """

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.objects, self.archived, self.locked, self.denies_access = {}, set(), set(), False
        self.parts = {}
        self.url = f"s3://backups?endpoint=http://127.0.0.1:{self.server_port}&region=us-east-1"
        self._thread = threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True)
        self._thread.start()

    def __exit__(self, *args):
        self.shutdown()
        self._thread.join()
        self.server_close()


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        bucket, url = self.server, urlsplit(self.path)
        key = unquote(url.path).removeprefix("/backups").lstrip("/")
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        query = {name: value for name, [value] in parse_qs(url.query, keep_blank_values=True).items()}
        if bucket.denies_access or (self.command not in ("GET", "HEAD") and key in bucket.locked):
            self._refuse(403, "AccessDenied")
        elif "uploads" in query:
            bucket.parts = {}
            self._answer(200, b"<Result><UploadId>1</UploadId></Result>")
        elif "partNumber" in query:
            bucket.parts[int(query["partNumber"])] = body
            self._answer(200)
        elif self.command in ("PUT", "POST"):
            is_multipart = self.command == "POST"
            bucket.objects[key] = b"".join(part for _, part in sorted(bucket.parts.items())) if is_multipart else body
            bucket.archived.discard(key)
            self._answer(200, b"<Result><ETag>1</ETag></Result>")
        elif self.command == "DELETE":
            bucket.objects.pop(key, None)
            self._answer(204)
        elif not key:
            self._list(query.get("prefix", ""))
        elif key not in bucket.objects:
            self._refuse(404, "NoSuchKey")
        elif key in bucket.archived and self.command == "GET":
            self._refuse(403, "InvalidObjectState")
        elif wanted := re.fullmatch(r"bytes=(\d+)-(\d+)", self.headers.get("Range", "")):
            content, first = bucket.objects[key], int(wanted[1])
            piece = content[first : int(wanted[2]) + 1]
            self._answer(206, piece, f"bytes {first}-{first + len(piece) - 1}/{len(content)}")
        else:
            self._answer(200, bucket.objects[key])

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET  # noqa: N815  http.server names them

    def _list(self, prefix):
        entries = (
            f"<Contents><Key>{key}</Key><Size>{len(content)}</Size><LastModified>{_MODIFIED}</LastModified></Contents>"
            for key, content in sorted(self.server.objects.items())
            if key.startswith(prefix)
        )
        self._answer(200, f"<ListBucketResult>{''.join(entries)}</ListBucketResult>".encode())

    def _refuse(self, status, code):
        self._answer(status, f"<Error><Code>{code}</Code><Message>refused</Message></Error>".encode())

    def _answer(self, status, body=b"", content_range=""):
        self.send_response(status)
        if content_range:
            self.send_header("Content-Range", content_range)
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", "Fri, 01 Jan 2027 00:00:00 GMT")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *args):
        pass
