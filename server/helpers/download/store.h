/* The commands for the objects of a backup target. They follow S3's operations, which a directory imitates. Each makes
 * one small step, so that the daemon can show progress and stop between two of them.
 *
 * All take "object", and either "directory" or "url" (with the bucket), "region", "access_key" and "secret_key". Those
 * that move data also take "fd" and "bytes_per_second", and to encrypt or decrypt it "encryption_keys" and "name"
 * (cipher.h). With "batch", they continue with further parts for a few seconds, over one connection. With "patient", a
 * command outlasts an outage. With "unmarked", a directory need not have its marker file yet. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_STORE_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_STORE_H

#include "cipher.h"
#include "download.h"

enum {
    STORE_READ_CHUNKS = 512, /* of the cipher, in one part of a download */
    STORE_READ_BYTES_MAX = STORE_READ_CHUNKS * CIPHER_CHUNK_BYTES,
};

/* One page of the objects whose names begin with "object", after the page that has returned "next" or after the name
 * "after". Returns "objects" [{"key", "size"}] and, unless it is the last page, "next". */
int store_list(const json_t *in, json_t *out, struct error *err);
int store_delete(const json_t *in, json_t *out, struct error *err);
/* Begins a multipart upload, and returns its ID as "upload", and the "region" that the server has accepted. */
int store_begin(const json_t *in, json_t *out, struct error *err);
/* Sends part "number", from 1, of "upload". Encryption needs the same "salt" for all parts. Returns "etag"
 * (a line for each part), "bytes" (the size of the parts so far) and "last". */
int store_put_part(const json_t *in, json_t *out, struct error *err);
/* Takes "upload", "etags", "size", and "unique_name" if no earlier object can have this name. */
int store_complete(const json_t *in, json_t *out, struct error *err);
/* Discards "upload", or without it every unfinished upload of the object. */
int store_abort(const json_t *in, json_t *out, struct error *err);
/* Appends part "number", from 1, of an object of "size" bytes to the file. Returns "last", and the "next" number. */
int store_get_part(const json_t *in, json_t *out, struct error *err);
/* Stores the small file "fd" with one request. Encryption needs "salt". */
int store_put(const json_t *in, json_t *out, struct error *err);
/* Returns an object of at most "size" bytes as "data", in base64. */
int store_get(const json_t *in, json_t *out, struct error *err);
/* Writes a small object as a backup is written, and reads it back. The caller deletes it. Returns "region". */
int store_probe(const json_t *in, json_t *out, struct error *err);
/* Returns "fits": whether one of "encryption_keys" opens the object. */
int store_check_key(const json_t *in, json_t *out, struct error *err);
/* Fails unless "directory" is mounted. Returns "on_root" if it is part of the host's root file system. */
int directory_check(const json_t *in, json_t *out, struct error *err);
/* Creates the marker file of "directory". */
int directory_mark(const json_t *in, json_t *out, struct error *err);

bool store_is_directory(const json_t *in);

/* ---- between store.c, s3.c and directory.c ---- */

struct store_part {
    int64_t number, offset;
    struct buf data;
};

struct store {
    int (*list)(const json_t *in, json_t *out, struct error *err);
    int (*remove)(const json_t *in, json_t *out, struct error *err);
    int (*begin)(const json_t *in, json_t *out, struct error *err);
    /* Appends the part's ETag to `etags`. */
    int (*write)(const json_t *in, const struct store_part *part, struct buf *etags, struct error *err);
    int (*complete)(const json_t *in, json_t *out, struct error *err);
    int (*abort)(const json_t *in, json_t *out, struct error *err);
    /* Fills the empty buffer `out`, with less than `len` if the object ends. The caller frees it after an error too. */
    int (*read)(const json_t *in, int64_t from, int64_t len, struct buf *out, struct error *err);
    int (*put)(const json_t *in, const struct store_part *whole, struct error *err);
};
extern const struct store s3_store, directory_store;

/* Stores an object as an upload of one part. */
int store_put_as_upload(const json_t *in, const struct store_part *whole, struct error *err);
int64_t number_of(const json_t *in, const char *key);

#endif
