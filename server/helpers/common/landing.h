/* Bytes of a pipe into a large file of a volume that arrives, past the page cache: all of it must be on the disk soon,
 * nobody reads it here yet, and the kernel would spend more time on pages for it than on all else. */
#ifndef COVEY_INSTANCE_LANDING_H
#define COVEY_INSTANCE_LANDING_H

#include "helper.h"

enum { LANDING_BYTES_MIN = 16 << 20 }; /* smaller files, as programs are, may be wanted soon: they stay in memory */

struct landing;

/* Exactly `size` bytes, to `offset` of `file`, whose flags change. `*landing` is made at the first use and used again, its
 * owner ends it. `unchecked`: helper__check_space(). Only behind the last fork, as it starts a thread. */
int landing_copy(struct landing **landing, int stream, int file, int64_t offset, int64_t size, int64_t *unchecked,
                 struct error *err);
void landing_free(struct landing *landing); /* NULL is fine */

#endif
