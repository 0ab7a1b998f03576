/* See console_overlap.h. */
#include "client/cli/commands/instances/console_overlap.h"

/* Whether the log has the stream at the offset `at`. */
static bool fits_at(const struct buf *log, size_t at, size_t printed, const struct buf *stream, size_t *repeated)
{
    *repeated = 0;
    for (size_t i = 0; i < stream->len; i++) {
        if (stream->data[i] == '\r') {
            continue;
        }
        while (at < log->len && log->data[at] == '\r') {
            at++;
        }
        if (at == log->len || log->data[at] != stream->data[i]) {
            return false;
        }
        *repeated = at++ < printed ? i + 1 : *repeated;
    }
    return true;
}

bool console_overlap_find(const struct buf *log, size_t printed, const struct buf *stream, size_t *repeated)
{
    for (size_t back = 0; printed <= log->len && back <= printed; back++) {
        const size_t at = printed - back;
        if ((back == 0 || log->data[at] != '\r') && fits_at(log, at, printed, stream, repeated)) {
            return true;
        }
    }
    *repeated = 0;
    return false;
}
