/* The command `notify`, and what it needs of http.c. */
#ifndef COVEY_SERVER_HELPERS_DOWNLOAD_NOTIFY_H
#define COVEY_SERVER_HELPERS_DOWNLOAD_NOTIFY_H

#include "proto/core/error.h"
#include <jansson.h>

/* `in` has "url", "timeout_ms", "body", and optionally "username" and "password". An smtp:// or smtps:// URL also needs
 * "from", "to" and "starttls", and the body is the whole e-mail. Other URLs get a POST with "headers", or a GET if the
 * body is empty.
 *
 * A failed delivery is no error, but sets these fields of `out`: "failure", which is stable and has no secret;
 * "detail", which quotes the server and may have one; "refuses_content"; and "retry_after_s". */
int notify_send(const json_t *in, json_t *out, struct error *err);

/* http.c: applies the proxy and the trusted certificates of web_init() to a CURL handle. */
void web_set_connection_options(void *curl);

#endif
