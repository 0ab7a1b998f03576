/* The commands that talk to an S3 bucket. Each makes one small step, so that the daemon can show progress and stop
 * between two of them. All take "url" (with the bucket), "region", "access_key", "secret_key" and "object". Those that
 * move data also take "fd", and to encrypt or decrypt it "encryption_keys" and "name" (cipher.h).
 * With "batch", they continue with further parts for a few seconds, over one connection. With "patient", a
 * command outlasts an outage. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_S3_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_S3_H

#include "download.h"

/* One page of the objects whose names begin with "object", after the page that has returned "next". Returns "objects"
 * [{"key", "size"}] and, unless it is the last page, "next". */
int s3_list(const json_t *in, json_t *out, struct error *err);
int s3_delete(const json_t *in, json_t *out, struct error *err);
/* Begins a multipart upload, and returns its ID as "upload", and the "region" that the server has accepted. */
int s3_begin(const json_t *in, json_t *out, struct error *err);
/* Sends part "number", from 1, of "upload". Encryption needs the same "salt" for all parts. Returns "etag"
 * (a line for each part), "bytes" (the size of the parts so far) and "last". */
int s3_put_part(const json_t *in, json_t *out, struct error *err);
/* Takes "upload", "etags", "size", and "unique_name" if no earlier object can have this name. */
int s3_complete(const json_t *in, json_t *out, struct error *err);
/* Discards "upload", or without it every unfinished upload of the object. */
int s3_abort(const json_t *in, json_t *out, struct error *err);
/* Appends part "number", from 1, of an object of "size" bytes to the file. Returns "last", and the "next" number. */
int s3_get_part(const json_t *in, json_t *out, struct error *err);

#endif
