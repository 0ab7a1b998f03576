/* Converts an error into the google.rpc.Status that clients read. docs/reference/errors.md lists the reasons. Pure. */
#ifndef COVEY_RPC_ERROR_DETAILS_H
#define COVEY_RPC_ERROR_DETAILS_H

#include "../core/core.h"
#include "covey/v1/refusal.pb-c.h"
#include "google/rpc/status.pb-c.h"

/* The status has an ErrorInfo, a BadRequest if the error names a field, a RetryInfo if a retry can help, and a Refusal
 * if it has a culprit or advice. It lives in `arena`, and does not refer to `err`. */
Google__Rpc__Status *error_details_make(const struct error *err, struct arena *arena);
/* The reverse, for a status that error_details_make() has made. Returns the code. */
int error_details_read(const Google__Rpc__Status *status, struct error *err);
/* NULL if the status has none. */
Covey__V1__Refusal *error_details_refusal(const Google__Rpc__Status *status, struct arena *arena);

#endif
