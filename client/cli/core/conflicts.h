/* A command that reads an object, changes it and writes it back sends the object's ETag. If another client has written
 * in between, the server refuses the write and changes nothing. The command then begins again with the read, so that
 * parallel commands all succeed. Every release of the server has ETags. `edit` does not retry, because the user has
 * decided on what the editor showed.
 *
 *   struct conflicts conflicts = {0};
 *   do {
 *       status = read_change_write(…, err);
 *   } while (conflicts_retry(&conflicts, status, err));
 */
#ifndef COVEY_CLI_CORE_CONFLICTS_H
#define COVEY_CLI_CORE_CONFLICTS_H

#include "proto/core/error.h"

enum { CONFLICTS_MAX = 200 }; /* each conflict means that another client has succeeded */

struct conflicts {
    bool may_create; /* the attempt creates a missing object, so another client may create it first */
    unsigned count;
};

/* Whether an attempt that has ended with `status` is to be repeated. If so, clears *err and pauses briefly. */
bool conflicts_retry(struct conflicts *conflicts, int status, struct error *err);

#endif
