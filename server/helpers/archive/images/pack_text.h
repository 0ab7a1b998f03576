/* Adds a file whose content is in memory to an image. */
#ifndef COVEY_SERVER_HELPERS_ARCHIVE_PACK_TEXT_H
#define COVEY_SERVER_HELPERS_ARCHIVE_PACK_TEXT_H

#include "proto/core/core.h"

#include <archive.h>

int helper__pack_text(struct archive *out, const char *name, const struct buf *text, time_t mtime, struct error *err);

#endif
