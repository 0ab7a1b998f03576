/* What only browsers need: the files of the web UI and of the manual, and the login cookie. Runs on the
 * connection's thread. */
#include "proto/core/login_secret.h"
#include "proto/core/manual_files.h"
#include "request.h"
#include "ui_files.h"

#include <stdcountof.h>
#include <string.h>

/* xterm.js and Mermaid set inline styles. Scripts, connections and everything else are limited to the page's origin. */
static const struct param page_headers[] = {
    {"Content-Security-Policy", "default-src 'none'; script-src 'self'; style-src 'self' 'unsafe-inline'; "
                                "img-src 'self' data:; connect-src 'self'; base-uri 'none'; form-action 'none'; "
                                "frame-ancestors 'none'"},
    {"X-Content-Type-Options", "nosniff"},
    {"Referrer-Policy", "no-referrer"},
    {"Cross-Origin-Opener-Policy", "same-origin"},
    {"Cache-Control", "no-cache"},
};

void browser_redirect(struct request *r, const char *location)
{
    r->http = 302;
    r->content_type = "text/plain";
    r->location = arena_strdup(&r->arena, location);
}

bool browser_begin_file(struct request *r, const char *type, const char *etag)
{
    r->content_type = type;
    r->etag = arena_strdup(&r->arena, etag);
    r->headers = page_headers;
    r->header_count = countof(page_headers);
    r->http = str_eq(request_header(r, "If-None-Match"), etag) ? 304 : 200;
    return r->http == 200;
}

static void answer_file(struct request *r, const char *name)
{
    const struct ui_file *file = ui_files;
    while (file->name != NULL && strcmp(file->name, name) != 0) {
        file++;
    }
    if (file->name == NULL) {
        answer_error(r, 404, ui_files[0].name != NULL ? "not found" : "This server was built without the web UI");
    } else if (browser_begin_file(r, file->content_type, file->etag)) {
        buf_add(&r->out, file->data, file->size);
    }
}

bool browser_answer_page(struct request *r, size_t path_length)
{
    const bool root = path_length == 1 && r->uri[0] == '/';
    if ((!root && !str_prefix(r->uri, "/ui") && !str_prefix(r->uri, "/manual")) || r->peer->metrics_only ||
        (strcmp(r->verb, "GET") != 0 && strcmp(r->verb, "HEAD") != 0)) {
        return false;
    }
    const char *path = arena_strndup(&r->arena, r->uri, path_length);
    const char *accept = request_header(r, "Accept");
    if (str_eq(path, "/ui") || (root && ui_files[0].name != NULL && accept != NULL && strstr(accept, "text/html"))) {
        browser_redirect(r, "/ui/");
    } else if (str_prefix(path, "/ui/")) {
        answer_file(r, path[4] != '\0' ? path + 4 : "index.html");
    } else if (str_eq(path, "/manual")) {
        manual_answer(r, "");
    } else if (str_prefix(path, MANUAL_URL_PATH)) {
        manual_answer(r, path + strlen(MANUAL_URL_PATH));
    }
    return r->http != 0;
}

bool browser_is_login_step(const struct request *r)
{
    return str_eq(r->verb, "GET") && (str_eq(r->uri, "/oidc/login") || str_prefix(r->uri, "/oidc/login?") ||
                                      str_prefix(r->uri, "/oidc/callback?"));
}

void browser_read_login(struct request *r)
{
    const char *cookie =
        r->peer->tls ? MHD_lookup_connection_value(r->connection, MHD_COOKIE_KIND, LOGIN_COOKIE) : NULL;
    /* core.https_allowed_origin lets another origin call the API, but never with the user's login. */
    if (cookie == NULL || cors_is_cross_origin(r) || !login_secret_digest(cookie, r->login)) {
        return;
    }
    if (r->peer->cert_base64 == NULL) { /* connections.c then ranks the connection by its login */
        memcpy(r->peer->fingerprint, r->login, sizeof r->login);
        connection_recognise(r->peer);
    }
}
