/* Refuses those parameters of LXD's and Incus's REST APIs that covey lacks and whose omission would give a wrong
 * result. Other unknown parameters are ignored, as those servers do, except in the rules of ACLs and in new
 * certificates. The API definition has no field for either kind, so only the gateway sees them. Runs on the
 * connection's thread. */
#ifndef COVEY_GATEWAY_UNSUPPORTED_H
#define COVEY_GATEWAY_UNSUPPORTED_H

#include "request.h"

/* Both fail with INVALID_ARGUMENT and name the parameter. An empty, false or zero value is never refused. */
int unsupported_check_url_and_headers(const struct request *r, struct error *err);
int unsupported_check_body(const struct request *r, const json_t *body, struct error *err);

#endif
