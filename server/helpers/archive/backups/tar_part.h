/* One tar archive that several processes write in turn. */
#ifndef COVEY_HELPERS_ARCHIVE_TAR_PART_H
#define COVEY_HELPERS_ARCHIVE_TAR_PART_H

#include "server/helpers/common/command.h"
#include <archive.h>
#include <archive_entry.h>

struct part;
/* Opens the writer on the stream. The caller frees *out after the writer. This and the next two return ARCHIVE_ codes.
 */
int helper__part_open(struct archive *archive, int stream, struct part **out);
/* Sends what is buffered after the last entry, without the end-of-archive marker. */
int helper__part_close(struct archive *archive, struct part *part);
/* The same with the marker, for the last part. */
int helper__part_end(struct archive *archive, struct part *part);
/* Writes the current entry's data from an open file without copying it. A file that has shrunk is padded with zeros. If
 * the file does not support this, nothing is written and *passed is false. */
int helper__part_pass(struct part *part, struct archive *archive, int file, const char *path, int64_t size,
                      bool *passed, struct error *err);
/* Advances the current entry over the hole from `at` to `end`, which its sparse list has. Returns an ARCHIVE_ code. */
int helper__part_skip(struct archive *archive, struct archive_entry *entry, int64_t at, int64_t end);
/* Writes a part with one file that has this text. */
int helper__part_text(int stream, const char *path, int mode, const struct buf *text, struct error *err);
/* Writes a part with one open file, without its holes. It is an error if the file shrinks meanwhile. */
int helper__part_file(int stream, const char *path, int fd, int64_t size, struct error *err);

#endif
