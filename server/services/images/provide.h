/* Gives a member the file of an image, for an instance that is created or rebuilt there. */
#ifndef COVEY_SERVER_SERVICES_IMAGES_PROVIDE_H
#define COVEY_SERVER_SERVICES_IMAGES_PROVIDE_H

#include "proto/core/error.h"

#include <stdint.h>

struct op;

/* In an operation; blocks. The file comes from another member, or else from the server that the project's image was
 * downloaded from. FAILED_PRECONDITION if there is neither. */
int image_provide(struct op *op, const char *project, const char *fingerprint, uint64_t member, struct error *err);

#endif
