/* Converts an error into the google.rpc.Status that clients read. docs/reference/errors.md lists the reasons. Pure. */
#ifndef COVEY_RPC_ERROR_DETAILS_H
#define COVEY_RPC_ERROR_DETAILS_H

#include "../core/core.h"
#include "google/rpc/status.pb-c.h"

/* The status has an ErrorInfo, a BadRequest if the error names a field, and a RetryInfo if a retry can help. It lives
 * in `arena`, and does not refer to `err`. */
Google__Rpc__Status *error_details_make(const struct error *err, struct arena *arena);
/* The reverse, for a status that error_details_make() has made. Returns the code. */
int error_details_read(const Google__Rpc__Status *status, struct error *err);

#endif
