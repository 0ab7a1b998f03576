/* A client attaches to a console and then prints its log, so the console's stream may begin with the end of what was
 * printed. This finds that overlap. Pure. */
#ifndef COVEY_CLIENT_CLI_COMMANDS_CONSOLE_OVERLAP_H
#define COVEY_CLIENT_CLI_COMMANDS_CONSOLE_OVERLAP_H

#include "proto/core/core.h"

/* `log` was read after `stream` had arrived, and its first `printed` bytes have been printed. Sets *repeated to the
 * number of the stream's first bytes that are among those. Carriage returns are ignored, because terminals add them. If
 * the stream fits in several places, the last one counts, so no output is lost. Returns false if it fits nowhere. */
bool console_overlap_find(const struct buf *log, size_t printed, const struct buf *stream, size_t *repeated);

#endif
