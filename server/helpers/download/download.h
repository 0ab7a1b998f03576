/* Functions shared by the files of covey-download. It is single-threaded except for libcurl's resolver. Every function
 * may block, within the limits of http.c. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_DOWNLOAD_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_DOWNLOAD_H

#include "proto/core/core.h"
#include "retry.h"
#include <jansson.h>

enum {
    DOWNLOAD_JSON_BYTES_MAX = 64 << 20, /* the largest known product list has 20 MB */
    DOWNLOAD_ANSWER_BYTES_MAX = 8 << 20,
    DOWNLOAD_API_BYTES_MAX = 4 << 20, /* in base64, it must fit into the answer to the daemon */
    DOWNLOAD_URL_BYTES_MAX = 4096,
    DOWNLOAD_FILES_MAX = 2,
};

/* ---- http.c ---- */
/* Receives a part of the body. An error aborts the transfer. */
typedef int (*web_sink)(void *ud, const void *data, size_t len, struct error *err);
struct web_answer {
    int64_t status;                                         /* the HTTP status */
    char type[256];                                         /* Content-Type */
    char image_hash[80], image_url[DOWNLOAD_URL_BYTES_MAX]; /* LXD-Image-Hash, LXD-Image-URL */
    char etag[256];
    char challenge[DOWNLOAD_URL_BYTES_MAX];           /* WWW-Authenticate */
    char range[96], digest[80], region[64];           /* Content-Range, Docker-Content-Digest, x-amz-bucket-region */
    char location[DOWNLOAD_URL_BYTES_MAX];            /* where redirections have led, or "" */
    char nonce[512], created[DOWNLOAD_URL_BYTES_MAX]; /* Replay-Nonce, Location */
    int64_t retry_after_s;
    bool transient; /* the request has failed, but may succeed later */
};
/* Reads the command's "proxies", "certificate" (PEM; if set, only that server is accepted) and "authorities" (PEM;
 * instead of the host's). Call it before dropping privileges. */
int web_init(const json_t *in, struct error *err);
/* From now on, requests are repeated for RETRY_TRANSFER_MS instead of RETRY_LOOKUP_MS, unless the reader of `pipe`
 * exits. `pipe` may be -1. */
void web_be_patient(int pipe);
/* Call the first before a request. The second waits after a transient failure, or returns false if the time is up. */
struct retry web_retry_begin(void);
bool web_retry_wait(struct retry *retry, const struct web_answer *answer);
struct web_download {
    const char *url;
    const char *const *headers; /* end with NULL; may be NULL */
    web_sink sink;              /* gets only the body of a 2xx response; NULL sends HEAD */
    /* Called before a repetition; may be NULL. Returns true if the sink needs the body from its beginning again. */
    bool (*rewind)(void *ud);
    void *ud;
    int64_t offset; /* the sink already has this much */
    int64_t bytes_max;
    bool tolerant;   /* any status is a success */
    bool compressed; /* needs `rewind`; the limit applies to the decompressed size */
};
/* Sends GET, repeats it after transient faults, and continues an interrupted body. */
int web_get(const struct web_download *download, struct web_answer *out, struct error *err);
/* A sink and its `rewind` for a struct buf. */
int web_collect(void *ud, const void *data, size_t len, struct error *err);
bool web_discard(void *buffer);
int web_head(const char *url, struct web_answer *out, struct error *err); /* sends this machine's architectures */
/* Gets a JSON object, which the caller releases. A 404 response sets *out to NULL and is not an error. */
int web_json(const char *url, int64_t bytes_max, json_t **out, struct error *err);
/* Sends one file with POST, or two as a multipart body. The response must be JSON. `headers` ends with NULL. */
struct web_upload {
    const char *name;
    int fd;
    int64_t size;
};
int web_post_files(const char *url, const struct web_upload *files, size_t count, const char *const *headers,
                   json_t **out, struct error *err);
/* Sends one request to an API, over HTTP or HTTPS, without redirects. `in` has "method", "url", "authorization",
 * "timeout_ms" and optionally the encoded "form", which is a signed message if "is_jose". Without "proxies" it uses
 * none. Any response is a success, and sets "status", "body" (base64), "retry_after_s", "nonce" and "location" in
 * `out`. A timeout gives DEADLINE_EXCEEDED. */
int web_request(const json_t *in, json_t *out, struct error *err);
struct web_signed {
    const char *method, *url;
    const char *const *headers; /* from signature_headers() */
    const char *range;          /* "FIRST-LAST", or NULL */
    const struct buf *body;     /* or NULL */
    int64_t bytes_max;          /* of the response */
    int64_t bytes_per_second;   /* 0 means no limit */
};
/* Sends one request with an AWS signature for S3, over HTTP or HTTPS, without redirects. Any response is a success, and
 * its body is appended to `response`. */
int web_send_signed(const struct web_signed *request, struct buf *response, struct web_answer *out, struct error *err);

/* lxd.c, simplestreams.c, direct.c: resolve an `alias` on a server. *image has "fingerprint", "architecture", "size",
 * "filename", "created_at", "expires_at" (Unix seconds), "properties" and "files" [{"url", "size"}], where a size of -1
 * means unknown. */
int lxd_resolve(const json_t *in, json_t **image, struct error *err);
int lxd_push(const json_t *in, const struct web_upload *files, size_t count, struct error *err);
int streams_resolve(const json_t *in, json_t **image, struct error *err);
int direct_resolve(const json_t *in, json_t **image, struct error *err);
/* Returns the matching image among the products of a stream, or NULL. `wish` has "alias" (or a fingerprint prefix),
 * "architectures" in order of preference, "server", and optionally the instance "type". Pure. */
json_t *streams_choose(const json_t *products, const json_t *wish);
/* Appends the newest version of each product for each instance type, with "aliases" [{"name"}] and without full URLs.
 * `wish` has "alias" and "server" as above, or is NULL for all products. Pure. */
void streams_newest(const json_t *products, const json_t *wish, json_t *images);
/* Lists a server's images for users, for all architectures. `name` is an alias or a fingerprint prefix, or NULL for
 * all. The caller releases *images, also after an error. */
int streams_list(const char *server, const char *name, json_t **images, struct error *err);

/* ---- multipart.c: a streaming parser of multipart/form-data ---- */
struct form;
/* `part` is 0 or 1. */
typedef int (*form_part)(void *ud, unsigned part, const void *data, size_t len, struct error *err);
/* `type` is the Content-Type. Returns NULL if it names no boundary. */
struct form *form_begin(const char *type, form_part take, void *ud);
int form_add(struct form *form, const void *data, size_t len, struct error *err);
/* Checks that the body was complete, sets *parts, and frees the parser. */
int form_end(struct form *form, unsigned *parts, struct error *err);

/* Makes a CURL handle request the pinned `certificate` (PEM) instead of the server's ACME certificate. The text must
 * outlive the handle. */
void download_request_pinned(void *curl, const char *certificate);

#endif
