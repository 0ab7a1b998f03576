/* The command of covey-archive that writes the image of a CD. */
#ifndef COVEY_HELPERS_ARCHIVE_ISO_H
#define COVEY_HELPERS_ARCHIVE_ISO_H

#include "server/helpers/common/command.h"

int helper__write_iso(const json_t *in, json_t *out, struct error *err);

#endif
