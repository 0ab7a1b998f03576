/* A volume that arrives from another member: an archive in a pipe. The bytes of its large files go from the pipe to the
 * disk past it; it sees the rest. Runs in the confined child. */
#ifndef COVEY_INSTANCE_ARRIVING_H
#define COVEY_INSTANCE_ARRIVING_H

#include "server/helpers/common/landing.h"

struct arriving {
    struct archive *archive;
    int stream;
    char *block; /* what the library reads at a time */
    /* the file whose bytes pass the library */
    int file;           /* -1: none */
    int64_t size, left; /* of it */
    int64_t *unchecked;
    struct landing *landing; /* NULL: no file was so large */
    struct error err;        /* why it was broken off */
};

/* Begins to read; the stream stays the caller's. Ended by arriving_close(), after a failure too. */
int arriving_open(struct arriving *in, int stream, struct error *err);
void arriving_close(struct arriving *in);
/* As helper__copy_data(), for the entry that was read last and whose file `disk` has made at `path`. */
int arriving_copy(struct arriving *in, struct archive *disk, struct archive_entry *entry, const char *path,
                  int64_t *unchecked, struct error *err);

#endif
