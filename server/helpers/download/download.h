/* What the files of covey-download share. Single-threaded but for libcurl's resolver; every function may block for the limits of web.c. */
#ifndef COVEY_SERVER_DOWNLOADER_DOWNLOAD_H
#define COVEY_SERVER_DOWNLOADER_DOWNLOAD_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    DOWNLOAD_JSON_BYTES_MAX = 64 << 20, /* the longest list of products that is known has 20 MB */
    DOWNLOAD_ANSWER_BYTES_MAX = 8 << 20,
    DOWNLOAD_URL_BYTES_MAX = 4096,
    DOWNLOAD_FILES_MAX = 2,
};

/* Text field or "". */
const char *text_of(const json_t *object, const char *key);

/* ---- web.c ---- */
/* Takes a part of the body; an error ends the transfer. */
typedef int (*web_sink)(void *ud, const void *data, size_t len, struct error *err);
struct web_answer {
    int64_t status;                                         /* of HTTP */
    char type[256];                                         /* Content-Type */
    char image_hash[80], image_url[DOWNLOAD_URL_BYTES_MAX]; /* LXD-Image-Hash, LXD-Image-URL */
};
/* `in`: the command, whose "certificate" (PEM, of the only server that is meant) and "proxies" count. Before rights are given up. */
int web_init(const json_t *in, struct error *err);
/* GET. Only a 2xx answer's body goes to the sink; any other status is an error unless `tolerant`. bytes_max: of the body. */
int web_get(const char *url, web_sink sink, void *ud, int64_t bytes_max, bool tolerant, struct web_answer *out,
            struct error *err);
int web_head(const char *url, struct web_answer *out, struct error *err); /* asks with this machine's architectures */
/* A JSON object; NULL in *out, and no error, when the answer is 404. The caller releases it. */
int web_json(const char *url, int64_t bytes_max, json_t **out, struct error *err);
/* POST of one file, or of two as a form; the answer must be JSON. `headers`: ends with NULL. */
struct web_upload {
    const char *name;
    int fd;
    int64_t size;
};
int web_post_files(const char *url, const struct web_upload *files, size_t count, const char *const *headers,
                   json_t **out, struct error *err);
void url_add(struct buf *url, const char *text); /* as one segment or value */

/* ---- lxd.c, streams.c, direct.c: what `alias` of a server means. *image: "fingerprint", "architecture", "size", "filename", "created_at", "expires_at"
 * (unix s), "properties", "files" [{"url", "size"}] (size -1: not known before) ---- */
int lxd_resolve(const json_t *in, json_t **image, struct error *err);
int lxd_push(const json_t *in, const struct web_upload *files, size_t count, struct error *err);
int streams_resolve(const json_t *in, json_t **image, struct error *err);
int direct_resolve(const json_t *in, json_t **image, struct error *err);
/* The image among the products of a stream. Pure. `wish`: "alias" (or the beginning of a fingerprint), "architectures" in order of preference, "server". NULL: none. */
json_t *streams_choose(const json_t *products, const json_t *wish);
/* Appends the newest version of each product, with "aliases" [{"name"}] and without whole URLs. Pure. `wish`: "alias" and "server" as above; NULL: all. */
void streams_newest(const json_t *products, const json_t *wish, json_t *images);
/* What a server offers, for people: `name` (or the beginning of a fingerprint) for any architecture; NULL: all. *images is the caller's, also after an error. */
int streams_list(const char *server, const char *name, json_t **images, struct error *err);

/* ---- form.c: multipart/form-data, as it comes ---- */
struct form;
/* part: 0, 1. */
typedef int (*form_part)(void *ud, unsigned part, const void *data, size_t len, struct error *err);
/* `type`: Content-Type; NULL when it names no boundary. */
struct form *form_begin(const char *type, form_part take, void *ud);
int form_add(struct form *form, const void *data, size_t len, struct error *err);
/* Whether all parts were there, and how many. Frees it. */
int form_end(struct form *form, unsigned *parts, struct error *err);

#endif
