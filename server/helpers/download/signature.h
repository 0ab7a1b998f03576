/* AWS Signature Version 4 for S3. libcurl's is not used, because 8.14 signs "%2B" in a query wrongly. Pure. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_SIGNATURE_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_SIGNATURE_H

#include "proto/core/core.h"

#include <time.h>

struct signature_request {
    const char *method;
    const char *url; /* escaped by url_escape(); its parameters are sorted, and each has an "=" */
    const char *region, *access_key, *secret_key;
    const char *session_token; /* may be empty */
    const struct buf *body;    /* or NULL */
    time_t now;
};

/* Returns the headers to send, which end with NULL and live in the arena. */
const char *const *signature_headers(const struct signature_request *request, struct arena *arena);

#endif
