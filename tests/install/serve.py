"""Serves the current folder on 127.0.0.1:8000.

Under /cut/ a program or package breaks off in the middle. Under /short/ it does too, but without a length by which the
client could notice.
"""

from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path


class Handler(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        fault, _, rest = self.path.lstrip("/").partition("/")
        if fault not in ("cut", "short"):
            super().do_GET()
            return
        content = Path(self.translate_path(rest)).read_bytes()
        self.send_response(200)
        if fault == "cut":
            self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        is_list = rest.endswith("SHA256SUMS")
        self.wfile.write(content if is_list else content[: len(content) // 2])


ThreadingHTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
