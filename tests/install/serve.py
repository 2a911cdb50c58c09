"""Serves the current folder on 127.0.0.1:8000, and with TLS on port 8443. That needs certificate.pem and key.pem.

Under /cut/ a program or package breaks off in the middle. Under /short/ it does too, but without a length by which the
client could notice. The first parts of a path that are in REDIRECTS redirect to the rest of it.
"""

import ssl
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

REDIRECTS = {
    "to-https": "https://localhost:8443/",
    "to-path": "/",
    "to-parent": "../../",
    "to-http": "http://localhost:8000/",
    "to-upper-case": "HTTP://localhost:8000/",
    "to-no-scheme": "localhost:8000/",
    "to-same-scheme": "//localhost:8000/",
}


class Handler(SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        fault, _, rest = self.path.lstrip("/").partition("/")
        if fault in REDIRECTS:
            self.send_response(302)
            self.send_header("location", REDIRECTS[fault] + rest)
            self.send_header("Content-Length", "0")
            self.end_headers()
            return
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


tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
tls.load_cert_chain("certificate.pem", "key.pem")
secure = ThreadingHTTPServer(("127.0.0.1", 8443), Handler)
secure.socket = tls.wrap_socket(secure.socket, server_side=True)
Thread(target=secure.serve_forever, daemon=True).start()
ThreadingHTTPServer(("127.0.0.1", 8000), Handler).serve_forever()
