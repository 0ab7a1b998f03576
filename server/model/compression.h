/* Compression settings. As in LXD, a setting is the command line of a compression program: "gzip -9", "xz -T0",
 * "zstd -3 --long", "squashfs", "none". covey compresses with a library and never runs that command. The level, the
 * number of threads and zstd's --long are applied as far as the library supports them; other options that only tune the
 * program are accepted and have no effect. For controllers too. */
#ifndef COVEY_SERVER_HOST_COMPRESSION_H
#define COVEY_SERVER_HOST_COMPRESSION_H

#include "proto/core/core.h"
#include <jansson.h>

struct compression {
    const char *filter;         /* static: none, gzip, bzip2, xz, lzma, zstd, lz4, squashfs */
    char level[4], threads[12]; /* "" = the usual ones */
    bool long_window;
};

/* "" means gzip. INVALID_ARGUMENT names what is not known. */
int compression_read(const char *text, struct compression *out, struct error *err);
/* Validates a configuration value or a request's setting: whatever it accepts can be used. */
int compression_check(const char *setting, struct error *err);
/* For the helper's compressor, which may keep a temporary file in the directory `scratch`. The caller releases it. */
json_t *compression_json(const struct compression *compression, const char *scratch);

/* In front of what MakeBackupRequest.compression says: volumes are streams of their pool's driver. A member of a version that has no such backups refuses the
 * text as a whole. */
#define BACKUP_AS_STREAMS "streams "

#endif
